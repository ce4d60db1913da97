//! Chooses the election timeout of a test cluster, by how busy the machine is.
//!
//! A leader refuses calls once its followers take longer than the election timeout to answer, and unoptimized members
//! on a busy machine do. A longer timeout also slows failovers, which tests with short deadlines would notice. So an idle
//! machine keeps the timeout of production.

use std::time::{Duration, Instant};

use quorate_config::Config;
use rustix::time::{ClockId, clock_gettime};

/// A failover takes up to twice this long, which is still well within a call's default timeout.
const BUSY_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The CPU time that the measurement asks for. It spans several of the scheduler's time slices.
const WORK: Duration = Duration::from_millis(30);

/// A machine is busy if work takes more than this many times as long as on a free core.
const SLOWDOWN_MAX: u32 = 3;

/// Returns the `election_timeout_max` for a cluster of `size` members. Blocks the thread for up to 90 ms.
pub(super) fn election_timeout_max(size: usize) -> Duration {
    if size > 1 && is_busy(thread_cpu_time) {
        BUSY_ELECTION_TIMEOUT
    } else {
        Config::default().election_timeout_max
    }
}

/// Spins for a moment, and compares the CPU time that the thread gets with the time that passes.
fn is_busy(cpu_time: impl Fn() -> Duration) -> bool {
    let used_before = cpu_time();
    let began = Instant::now();

    loop {
        let passed = began.elapsed();
        let used = cpu_time().saturating_sub(used_before);
        if used >= WORK || passed >= WORK * SLOWDOWN_MAX {
            return passed > used * SLOWDOWN_MAX;
        }
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_shares_its_core_with_one_other_is_no_sign_of_a_busy_machine() {
        let origin = Instant::now();
        assert!(!is_busy(|| origin.elapsed()));
        assert!(!is_busy(|| origin.elapsed() / 2));
        assert!(is_busy(|| Duration::ZERO));
    }
}
