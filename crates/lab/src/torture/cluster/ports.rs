//! Finds free loopback ports below the kernel's ephemeral range, so that an outgoing connection cannot take a
//! member's port while the member is restarting.

use std::{
    net::{TcpListener, UdpSocket},
    ops::Range,
    process,
};

use parking_lot::Mutex;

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
        match untried.next().map(|port| format!("127.0.0.1:{port}")) {
            Some(addr) if TcpListener::bind(&addr).is_ok() => return Some(addr),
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
    UdpSocket::bind(("127.0.0.1", port)).map(|socket| CLAIMS.lock().push(socket)).is_ok()
}

fn claim_block() -> Option<Range<u16>> {
    let start = (process::id() % u32::from(BLOCKS)) as u16;
    let mut firsts = (0..BLOCKS).map(|offset| FIRST_PORT + (start + offset) % BLOCKS * BLOCK_PORTS);
    firsts.find(|first| claim(*first)).map(|first| first..first + BLOCK_PORTS)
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
