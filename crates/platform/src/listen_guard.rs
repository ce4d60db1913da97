//! Frees a port although a child process has inherited its listener.
//!
//! A child shares all sockets of its parent until it calls `exec`, or for good if it is only forked. Closing a listener
//! meanwhile would leave its port in use, with nobody to answer.

use std::{
    io, mem,
    net::{Shutdown, SocketAddr, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    process,
    sync::{Mutex, PoisonError},
};

/// The addresses of this process's guarded listeners. Unlike that of `parking_lot`, this mutex has no global state that a
/// fork could leave locked.
static GUARDED: Mutex<Vec<SocketAddr>> = Mutex::new(Vec::new());

/// Makes a socket stop listening in all processes when it is dropped.
#[derive(Debug)]
pub struct ListenGuard {
    /// The standard library offers `shutdown` only on streams.
    socket: TcpStream,
    address: SocketAddr,
    owner_pid: u32,
}

impl ListenGuard {
    /// Guards a listener that this process has opened.
    ///
    /// # Errors
    /// The process has no descriptor left.
    pub fn new(listener: &impl AsFd) -> io::Result<ListenGuard> {
        let socket = TcpStream::from(listener.as_fd().try_clone_to_owned()?);
        let address = socket.local_addr()?;
        GUARDED.lock().unwrap_or_else(PoisonError::into_inner).push(address);
        Ok(ListenGuard { socket, address, owner_pid: process::id() })
    }
}

impl Drop for ListenGuard {
    fn drop(&mut self) {
        // A forked child must not close its parent's port.
        if self.owner_pid == process::id() {
            GUARDED.lock().unwrap_or_else(PoisonError::into_inner).retain(|other| *other != self.address);
            // If the system refuses, the port is free once every process has closed the socket.
            let _ = self.socket.shutdown(Shutdown::Read);
        }
    }
}

/// The addresses on which the parent of a forked child had guarded listeners.
#[derive(Debug)]
pub struct InheritedPorts(Vec<SocketAddr>);

impl InheritedPorts {
    /// Returns the addresses to the first caller after a fork. There are none if the parent was just changing them.
    pub fn take() -> InheritedPorts {
        InheritedPorts(GUARDED.try_lock().map(|mut guarded| mem::take(&mut *guarded)).unwrap_or_default())
    }

    /// Whether `open` is one of these listeners, or a connection that one has accepted.
    pub fn contains(&self, open: BorrowedFd<'_>) -> bool {
        let Ok(socket) = open.try_clone_to_owned().map(TcpStream::from) else { return false };
        // Only a TCP socket has the option `TCP_NODELAY`.
        let (Ok(local), Ok(_)) = (socket.local_addr(), socket.nodelay()) else { return false };

        self.0.iter().any(|bound| {
            let is_wildcard = bound.ip().is_unspecified() && bound.is_ipv4() == local.is_ipv4();
            bound.port() == local.port() && (is_wildcard || bound.ip() == local.ip())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::ports::free_addr;

    #[test]
    fn only_the_owner_frees_a_port_that_a_child_shares() {
        let addr = free_addr().unwrap();
        let inherited = TcpListener::bind(&addr).unwrap();
        let mut in_a_child = ListenGuard::new(&inherited).unwrap();
        in_a_child.owner_pid += 1;
        drop(in_a_child);
        assert!(TcpListener::bind(&addr).is_err());

        drop(ListenGuard::new(&inherited).unwrap());
        TcpListener::bind(&addr).unwrap();
    }
}
