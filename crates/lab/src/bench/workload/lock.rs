//! All clients compete for one lock. Measures the time from its release to the next acquisition.

use std::{sync::Arc, time::Instant};

use quorate_client::{Client, recipes::LockGuard};
use tokio::time::timeout_at;

use super::Shared;
use crate::bench::connection::Connection;

pub(super) async fn run(shared: Arc<Shared>, connection: Connection, number: usize) {
    let Ok(client) = connection.client() else { return };
    while Instant::now() < shared.window.end {
        match timeout_at(shared.window.end.into(), client.lock(shared.lock_name.clone())).await {
            Ok(Ok(guard)) => hand_over(&shared, guard, number).await,
            Ok(Err(error)) => shared.record(number, Instant::now(), Err(error.into())).await,
            Err(_) => return,
        }
    }
}

/// Records the handover that has just completed, and starts the next one by releasing the lock.
async fn hand_over(shared: &Shared, guard: LockGuard<Client>, number: usize) {
    let start = Instant::now();
    if let Some(released) = shared.lock_released.lock().replace(start) {
        shared.recorder.record(number, released, Ok(()));
    }
    if let Err(error) = guard.release().await {
        shared.lock_released.lock().take();
        shared.record(number, start, Err(error.into())).await;
    }
}
