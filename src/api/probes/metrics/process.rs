//! The metrics of the process.

use quorate_platform::{Process, open_descriptors};
use rustix::process::{Resource, getrlimit};

use super::samples::Samples;

pub async fn add(samples: &mut Samples) {
    let (usage, descriptors_max) = (usage().await, getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
    samples.gauge("process_max_fds", "The limit on open file descriptors", descriptors_max as f64);
    samples.gauge("process_resident_memory_bytes", "The resident set size", usage.resident_bytes);
    samples.gauge("process_open_fds", "The number of open file descriptors", usage.descriptors);
}

/// This process's resident memory and its number of open file descriptors. Each is 0 if unavailable.
#[derive(Default)]
struct Usage {
    resident_bytes: f64,
    descriptors: f64,
}

/// Reads the usage on a blocking thread, because listing thousands of descriptors would delay
/// heartbeats. Scrapes take turns, so they occupy at most one thread.
async fn usage() -> Usage {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = TURN.lock().await;
    let reading = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        read_usage()
    });
    reading.await.unwrap_or_default()
}

fn read_usage() -> Usage {
    let resident = Process::find(std::process::id()).and_then(|process| process.resident_bytes());
    Usage {
        resident_bytes: resident.unwrap_or(0) as f64,
        descriptors: open_descriptors().unwrap_or(0) as f64,
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc::sync_channel};

    use super::*;

    #[test]
    fn descriptors_are_listed_on_a_blocking_thread() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().expect("a runtime");
        let (release, released) = sync_channel::<()>(0);
        let _busy = runtime.spawn_blocking(move || released.recv());
        runtime.block_on(async {
            let mut reading = pin!(usage());
            assert!(futures::poll!(&mut reading).is_pending(), "the only blocking thread is busy");
            drop(release);
            assert!(reading.await.descriptors > 0.0);
        });
    }
}
