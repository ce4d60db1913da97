//! Requires each client to work again after all faults have ended.

use std::time::Duration;

use quorate_check::history::{Operation, Outcome};
use quorate_types::KeyRange;
use tokio::time::{Instant, sleep};

use super::{
    checks::violation,
    driver::{Driver, FAILURE_PAUSE},
    protocol::Request,
};
use crate::torture::Part;

/// After elections, the lease of a dead holder can last this many times its time to live.
const EXPIRY_TTLS_MAX: u32 = 2;

/// Repeats a request for a key or a lock until it succeeds. A client that has never worked is not blamed.
pub async fn require(driver: &mut Driver, part: Part, key: &str) {
    if !driver.revive().await {
        return;
    }

    let (fleet, number) = (driver.fleet.clone(), driver.control().number);
    let expiry = if part == Part::Lock { fleet.ttl() * EXPIRY_TTLS_MAX } else { Duration::ZERO };
    let (patience, began) = (fleet.program.timeout + expiry, Instant::now());
    while began.elapsed() < patience {
        if fleet.aborted.is_cancelled() || works(driver, part, key).await {
            return;
        }
        sleep(FAILURE_PAUSE).await;
    }

    let last = driver.last_operations.back().cloned();
    let is_store_up = match &fleet.store {
        Some(store) => store.list(KeyRange::key(key.to_owned())).await.is_ok(),
        None => works(driver, part, &format!("{key}-unused-{number}")).await,
    };
    match &last {
        Some(Operation { index, outcome: Outcome::Fail(error) | Outcome::Unknown(error), .. })
            if is_store_up && driver.has_worked =>
        {
            let why = format!("requests still failed {patience:?} after the cluster had healed: {error}");
            driver.recorder.finding(violation("no-recovery", why, vec![*index]));
        }
        _ => {
            driver.recorder.not_checked(format!("whether client {number} recovers; see client-{number}/log"))
        }
    }
}

async fn works(driver: &mut Driver, part: Part, key: &str) -> bool {
    if part != Part::Lock {
        return driver.read(part, key, part.name()).await.is_some();
    }
    let ttl = driver.fleet.ttl().as_secs();
    let granted = driver.run(part, Request::Acquire { lock: key, ttl, wait: ttl }).await;
    let Some(token) = granted.and_then(|answer| answer.token) else { return false };
    driver.run(part, Request::Release { lock: key, token }).await;
    true
}
