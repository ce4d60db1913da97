//! Binds a member's ports.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use socket2::SockRef;
use tokio::net::TcpSocket;

/// The length of the kernel's accept queue. After a member fails, all its clients connect to the others at once.
pub const BACKLOG: u32 = 4096;

/// Binds the first available address. `[::]` stands for all addresses of both families, on any machine.
pub fn bind_any(addresses: impl Iterator<Item = SocketAddr>) -> io::Result<TcpSocket> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no addresses");
    for address in addresses {
        match bind_one(address) {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_one(address: SocketAddr) -> io::Result<TcpSocket> {
    let is_dual = address.is_ipv6() && address.ip().is_unspecified();
    let socket = match if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() } {
        Err(_) if is_dual => return bind_one((Ipv4Addr::UNSPECIFIED, address.port()).into()),
        socket => socket?,
    };
    if is_dual {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    // Without this, a restarted member could not bind until the kernel has dropped its old
    // connections.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}
