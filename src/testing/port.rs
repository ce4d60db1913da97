//! A port that stays reserved while its member is stopped.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use tokio::net::{TcpListener, TcpSocket};

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 1024;

/// A free port on 127.0.0.1. A socket that never listens stays bound to it, so the system gives it to no other
/// socket, and refuses connections unless there is a [listener](Port::listen).
pub(super) struct Port {
    pub address: SocketAddr,
    _reservation: TcpSocket,
}

impl Port {
    pub fn reserve() -> io::Result<Port> {
        let socket = bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Port { address: socket.local_addr()?, _reservation: socket })
    }

    pub fn listen(&self) -> io::Result<TcpListener> {
        bind(self.address)?.listen(BACKLOG)
    }
}

/// Binds a socket that can share its port. Linux needs the first option for that, and macOS the second.
fn bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    Ok(socket)
}
