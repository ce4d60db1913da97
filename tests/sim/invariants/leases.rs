//! A lease lasts for at least its TTL after the last successful keep-alive was sent. Abandoned leases
//! eventually expire.

use std::time::Duration;

use super::replay::Replayed;
use crate::workload::History;

/// A lease must last at least this fraction of its TTL in real time. A leader's clock may run fast by up to
/// the allowed drift of 5 %.
const TTL_FRACTION_MIN: f64 = 0.95;

/// How late an abandoned lease may expire once its TTL has elapsed and all faults are healed. This
/// allows for the leader's check interval and for elections. Each election resets the TTL, which is at most
/// two seconds in this workload.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(8);

pub fn check(history: &History, replayed: &Replayed) -> Vec<String> {
    let mut violations = Vec::new();
    for leased in &history.leases {
        let least = leased.alive_from + leased.ttl.mul_f64(TTL_FRACTION_MIN);
        match replayed.ended.get(&leased.id) {
            Some(ended) if *ended < least => violations.push(format!(
                "leases: lease {} with TTL {:?}, renewed at {:?}, ended early at {ended:?}",
                leased.id, leased.ttl, leased.alive_from
            )),
            None => violations.push(format!(
                "leases: lease {} with TTL {:?}, abandoned at {:?}, never ended",
                leased.id, leased.ttl, leased.left_at
            )),
            Some(ended) if *ended > (leased.left_at + leased.ttl).max(history.healed) + EXPIRY_DELAY_MAX => {
                violations.push(format!(
                    "leases: lease {} with TTL {:?}, abandoned at {:?}, did not end until {ended:?}",
                    leased.id, leased.ttl, leased.left_at
                ));
            }
            Some(_) => {}
        }
    }
    violations
}
