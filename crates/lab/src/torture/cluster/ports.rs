//! Finds free loopback ports below the kernel's ephemeral range, so that an outgoing connection cannot take a
//! member's port while the member is restarting.

use std::{
    net::TcpListener,
    process,
    sync::atomic::{AtomicU32, Ordering},
};

const FIRST_PORT: u32 = 10_000;
/// Number of ports. The last one is below 32768, where the kernel's ephemeral range starts.
const PORTS: u32 = 20_000;
/// Each process starts its search at the offset `pid * PROCESS_STRIDE`, so that concurrent processes are
/// unlikely to pick the same port.
const PROCESS_STRIDE: u32 = 50;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns `127.0.0.1` with a port that is free and that this process has not returned before.
/// `None` if there is none.
pub fn free_addr() -> Option<String> {
    (0..PORTS).find_map(|_| {
        let offset = NEXT.fetch_add(1, Ordering::Relaxed);
        let port = FIRST_PORT + (process::id().wrapping_mul(PROCESS_STRIDE).wrapping_add(offset)) % PORTS;
        let addr = format!("127.0.0.1:{port}");
        TcpListener::bind(&addr).is_ok().then_some(addr)
    })
}
