//! Frees a port although a child process has inherited its listener.
//!
//! A child shares all sockets of its parent until it calls `exec`, or for good if it is only forked. Closing a listener
//! meanwhile would leave its port in use, with nobody to answer.

use std::{
    io,
    net::{Shutdown, TcpStream},
    os::fd::AsFd,
    process,
};

/// Makes a socket stop listening in all processes when it is dropped.
#[derive(Debug)]
pub struct ListenGuard {
    /// The standard library offers `shutdown` only on streams.
    socket: TcpStream,
    owner_pid: u32,
}

impl ListenGuard {
    /// Guards a listener that this process has opened.
    ///
    /// # Errors
    /// The process has no descriptor left.
    pub fn new(listener: &impl AsFd) -> io::Result<ListenGuard> {
        Ok(ListenGuard { socket: listener.as_fd().try_clone_to_owned()?.into(), owner_pid: process::id() })
    }
}

impl Drop for ListenGuard {
    fn drop(&mut self) {
        // A forked child must not close its parent's port.
        if self.owner_pid == process::id() {
            // If the system refuses, the port is free once every process has closed the socket.
            let _ = self.socket.shutdown(Shutdown::Read);
        }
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
