//! Finds free loopback ports below the kernel's ephemeral range, so that an outgoing connection cannot take a
//! member's port while the member is restarting.

use std::{
    collections::BTreeSet,
    io,
    net::{TcpListener, ToSocketAddrs, UdpSocket},
    ops::Range,
    process,
};

use parking_lot::Mutex;

use crate::ListenGuard;

const HOST: &str = "127.0.0.1";
const FIRST_PORT: u16 = 10_000;
/// A process claims ports in blocks of this size.
const BLOCK_PORTS: u16 = 50;
/// Number of blocks. The last port is below 32768, where the kernel's ephemeral range starts.
const BLOCKS: u16 = 400;

/// The ports of this process's newest block that it has not tried yet.
static UNTRIED: Mutex<Range<u16>> = Mutex::new(0..0);

/// The sockets that stand for this process's claims.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns `127.0.0.1` with a port that is free, and that neither this process nor another running one has got
/// from this function. `None` if there is none.
pub fn free_addr() -> Option<String> {
    let mut untried = UNTRIED.lock();
    loop {
        match untried.next().map(|port| format!("{HOST}:{port}")) {
            Some(addr) if probe(&addr).is_ok() => return Some(addr),
            Some(_) => {}
            None => *untried = claim_block()?,
        }
    }
}

/// Claims a port number until this process exits. Returns false if it is claimed already.
///
/// That a TCP port is free proves nothing: it may belong to a stopped member, which its peers still call. The claim
/// is a UDP socket with the same number, which is not in the member's way and needs no cleaning up.
pub fn claim(port: u16) -> bool {
    UdpSocket::bind((HOST, port)).map(|socket| CLAIMS.lock().push(socket)).is_ok()
}

/// Returns a port such that the ports at these `offsets` from it are free, and claims them all until this process
/// exits. `None` if there is none.
pub fn free_base(offsets: &[u16]) -> Option<u16> {
    let blocks: BTreeSet<u16> = offsets.iter().map(|offset| offset - offset % BLOCK_PORTS).collect();
    let end = FIRST_PORT + BLOCKS * BLOCK_PORTS;
    first_ports().filter(|base| blocks.iter().all(|block| *block < end - base)).find_map(|base| {
        let claims = blocks.iter().map(|block| UdpSocket::bind((HOST, base + block)).ok());
        let claims: Vec<_> = claims.collect::<Option<_>>()?;
        offsets.iter().try_for_each(|offset| probe((HOST, base + offset))).ok()?;
        CLAIMS.lock().extend(claims);
        Some(base)
    })
}

/// Fails unless a server could listen on `addr`.
fn probe(addr: impl ToSocketAddrs) -> io::Result<()> {
    ListenGuard::new(&TcpListener::bind(addr)?).map(drop)
}

fn claim_block() -> Option<Range<u16>> {
    first_ports().find(|first| claim(*first)).map(|first| first..first + BLOCK_PORTS)
}

/// Returns the first port of each block. Each process begins with another block.
fn first_ports() -> impl Iterator<Item = u16> {
    let start = (process::id() % u32::from(BLOCKS)) as u16;
    (0..BLOCKS).map(move |offset| FIRST_PORT + (start + offset) % BLOCKS * BLOCK_PORTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_block_of_a_returned_port_cannot_be_claimed_again() {
        let port: u16 = free_addr().unwrap().rsplit(':').next().unwrap().parse().unwrap();
        assert!(!claim(port - port % BLOCK_PORTS));
    }
}
