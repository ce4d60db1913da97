//! The clients compete for a number of locks. Measures the time from a release to the next acquisition of that lock.
//! With one client per lock, that is a whole cycle.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::time::timeout_at;

use super::Shared;
use crate::bench::connection::{Connection, ErrorKind};

/// The leases of etcd's clients are not renewed. They outlast the run by this time.
const LEASE_MARGIN: Duration = Duration::from_secs(10);

pub(super) struct Lock {
    name: String,
    /// When the lock was last released. The next holder measures the handover from this time.
    released: Mutex<Option<Instant>>,
}

impl Lock {
    /// The names are unique to this run, because the waiters of an earlier run would block the locks until their
    /// leases expired.
    pub fn several(count: u32) -> Vec<Lock> {
        let run = quorate_common::env::random();
        (0..count)
            .map(|number| Lock { name: format!("bench-{run:x}-{number}"), released: Mutex::new(None) })
            .collect()
    }

    /// Records the handover that has just completed. The caller starts the next one by releasing the lock.
    fn acquired(&self, shared: &Shared, client: usize) {
        if let Some(released) = self.released.lock().replace(Instant::now()) {
            shared.recorder.record(client, released, Ok(()));
        }
    }
}

pub(super) async fn run(shared: Arc<Shared>, mut connection: Connection, number: usize) {
    let lock = &shared.locks[number % shared.locks.len()];
    while Instant::now() < shared.window.end {
        let turns = take_turns(&shared, &mut connection, lock, number);
        let Ok(failure) = timeout_at(shared.window.end.into(), turns).await else { return };
        lock.released.lock().take();
        shared.record(number, Instant::now(), failure).await;
    }
}

/// Takes and releases the lock until that fails.
async fn take_turns(
    shared: &Shared,
    connection: &mut Connection,
    lock: &Lock,
    number: usize,
) -> Result<(), ErrorKind> {
    if let Connection::Etcd(client, _) = connection {
        let lease =
            client.grant(shared.window.end.saturating_duration_since(Instant::now()) + LEASE_MARGIN).await?;
        loop {
            let key = client.lock(&lock.name, lease).await?;
            lock.acquired(shared, number);
            client.delete(key).await?;
        }
    }
    loop {
        let guard = connection.client()?.lock(lock.name.clone()).await?;
        lock.acquired(shared, number);
        guard.release().await?;
    }
}
