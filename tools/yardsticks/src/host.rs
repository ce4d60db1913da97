//! A small program with an embedded member, which counts its own work.
//!
//! `host DIR PEER_ADDRESS CLIENT_ADDRESS PEER,PEER,PEER`. At each SIGUSR1, it writes the numbers of its task polls and
//! allocations so far to `DIR.counts`.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    error::Error,
    fs,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use quorate::{Config, Node};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
};

#[global_allocator]
static ALLOCATOR: Counting = Counting(AtomicU64::new(0));

struct Counting(AtomicU64);

// SAFETY: each call is passed on to the system's allocator as it is.
#[allow(unsafe_code, reason = "an allocator cannot be written without it")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.0.fetch_add(1, Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        self.0.fetch_add(1, Relaxed);
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        self.0.fetch_add(1, Relaxed);
        unsafe { System.realloc(memory, layout, size) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        unsafe { System.dealloc(memory, layout) }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let [_, dir, own, client, peers] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: host DIR PEER_ADDRESS CLIENT_ADDRESS PEER,PEER,PEER".into());
    };
    let mut requests = signal(SignalKind::user_defined1())?;
    let config = Config { advertise_client: client.clone(), ..Config::replica(dir, own, peers.split(',')) };
    let node = Node::start(config).await?;
    let _server = node.serve().await?;
    while requests.recv().await.is_some() {
        let polls = Handle::current().metrics().worker_poll_count(0);
        fs::write(format!("{dir}.counts"), format!("{polls} {}\n", ALLOCATOR.0.load(Relaxed)))?;
    }
    Ok(())
}
