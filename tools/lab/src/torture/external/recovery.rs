//! Requires each client to work again after all faults have ended.

use quorate_check::history::{Operation, Outcome};
use quorate_types::KeyRange;
use tokio::time::{Instant, sleep};

use super::{
    checks::violation,
    driver::{Driver, FAILURE_PAUSE},
    protocol::Request,
};
use crate::torture::Part;

/// Repeats a request of the client's workload until it succeeds. A client that has never worked is not blamed.
pub async fn require(driver: &mut Driver, part: Part) {
    let (fleet, number) = (driver.fleet.clone(), driver.control().number);
    let (patience, began) = (fleet.program.timeout, Instant::now());
    let key = driver.key(part, format_args!("recovery/{number}"));
    if driver.is_killed() {
        return driver.recorder.not_checked(format!("whether client {number} recovers"));
    }
    while began.elapsed() < patience {
        if fleet.aborted.is_cancelled() || works(driver, part, &key).await {
            return;
        }
        sleep(FAILURE_PAUSE).await;
    }
    let is_store_up = fleet.store.list(KeyRange::key(key)).await.is_ok();
    match driver.last_operations.back() {
        Some(Operation { index, outcome: Outcome::Fail(error) | Outcome::Unknown(error), .. })
            if is_store_up && driver.has_worked =>
        {
            let why = format!("requests still failed {patience:?} after the cluster had healed: {error}");
            driver.recorder.finding(violation("no-recovery", why, vec![*index]));
        }
        _ => driver.recorder.not_checked(format!("whether client {number} recovers")),
    }
}

async fn works(driver: &mut Driver, part: Part, key: &str) -> bool {
    if part != Part::Lock {
        return driver.run(part, Request::Read { key }).await.is_some();
    }
    let ttl = driver.fleet.ttl().as_secs();
    let granted = driver.run(part, Request::Acquire { lock: key, ttl, wait: ttl }).await;
    let Some(token) = granted.and_then(|answer| answer.token) else { return false };
    driver.run(part, Request::Release { lock: key, token }).await;
    true
}
