//! The leader's lease: how long it may answer reads without asking a quorum, and whether its clock
//! can be trusted.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::env::Clock;
use quorate_config::Config;
use quorate_raft::promises::Promises;
use quorate_types::mutant::Mutant;
use tokio::time::Instant;

/// The increase in suspended time that is ignored as measurement noise. Suspended time is the difference
/// between two clocks, which cannot be read at the same instant.
const TOLERANCE: Duration = Duration::from_millis(5);

/// This member's leader lease.
pub struct LeaderLease {
    promises: Arc<Promises>,
    suspensions: SuspensionGuard,
}

impl LeaderLease {
    /// Creates the lease at startup.
    pub fn new(promises: Arc<Promises>, config: &Config, clock: &dyn Clock) -> LeaderLease {
        LeaderLease { promises, suspensions: SuspensionGuard::new(config.promise(), clock.suspended()) }
    }

    /// How long the lease lasts, counted from when the leader sent a message that a quorum acknowledged. Each
    /// member promises not to vote for another candidate for some time after such a message. The lease is the
    /// shortest of these promises, minus allowances for clock drift and scheduling delays.
    pub fn duration(&self, config: &Config) -> Duration {
        let promise =
            if Mutant::PromisesIgnored.is_on() { config.promise() } else { self.promises.shortest() };
        if Mutant::LeaseWithoutMargin.is_on() { promise } else { config.lease(promise) }
    }

    /// Whether a lease that was valid just before this call can be trusted.
    pub fn is_trusted(&self, clock: &dyn Clock) -> bool {
        self.suspensions.trusted(clock.suspended(), Instant::now()) || Mutant::SuspensionIgnored.is_on()
    }
}

/// Voids the lease after the machine has been suspended.
///
/// openraft measures the lease on a clock that stops while the machine is suspended, so an
/// acknowledgement from before the suspension looks more recent than it is. After a suspension the
/// lease is void for one full lease period, by which time all such acknowledgements have expired.
struct SuspensionGuard {
    lease: Duration,
    seen: Mutex<Seen>,
}

struct Seen {
    suspended: Duration,
    void_until: Option<Instant>,
}

impl SuspensionGuard {
    /// `suspended` is how long the machine has been suspended since it was booted.
    fn new(lease: Duration, suspended: Duration) -> SuspensionGuard {
        SuspensionGuard { lease, seen: Mutex::new(Seen { suspended, void_until: None }) }
    }

    fn trusted(&self, suspended: Duration, now: Instant) -> bool {
        let mut seen = self.seen.lock();
        if suspended > seen.suspended + TOLERANCE {
            seen.suspended = suspended;
            seen.void_until = Some(now + self.lease);
        }
        seen.void_until.is_none_or(|until| now >= until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_suspension_voids_the_lease_for_one_full_period() {
        let lease = Duration::from_secs(1);
        let guard = SuspensionGuard::new(lease, Duration::from_secs(7));
        let start = Instant::now();
        assert!(guard.trusted(Duration::from_secs(7), start));
        assert!(guard.trusted(Duration::from_millis(7003), start), "3 ms is measurement error");
        let slept = Duration::from_secs(9);
        assert!(!guard.trusted(slept, start), "the machine slept for two seconds");
        assert!(!guard.trusted(slept, start + lease / 2));
        assert!(guard.trusted(slept, start + lease), "earlier acknowledgements have expired");
    }
}
