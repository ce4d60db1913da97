//! Decides when a leader that is short of disk space may try to hand over leadership.

use std::time::Duration;

use tokio::time::Instant;

/// The pause between attempts to transfer leadership because of low disk space. Requests wait during an
/// attempt.
const INTERVAL: Duration = Duration::from_secs(10);
/// The pause between attempts while free space is still above the reserve. It is longer because such a leader
/// still accepts most writes, so a failed attempt costs more.
const INTERVAL_ABOVE_RESERVE: Duration = Duration::from_mins(5);
/// The delay before the first attempt while free space is above the reserve. Purging the log may end the
/// shortage in the meantime.
const DELAY_ABOVE_RESERVE: Duration = Duration::from_secs(5);

/// Spaces out the attempts to hand over leadership.
#[derive(Default)]
pub struct HandoverSchedule {
    /// The start of the current shortage.
    tight_since: Option<Instant>,
    is_below_reserve: bool,
    attempted: Option<Instant>,
}

impl HandoverSchedule {
    /// Records a measurement of the free space.
    pub fn record(&mut self, is_tight: bool, is_below_reserve: bool) {
        self.tight_since = is_tight.then(|| self.tight_since.unwrap_or_else(Instant::now));
        self.is_below_reserve = is_below_reserve;
    }

    pub fn record_attempt(&mut self) {
        self.attempted = Some(Instant::now());
    }

    pub fn is_due(&self) -> bool {
        let has_paused = |pause| self.attempted.is_none_or(|at| at.elapsed() >= pause);
        if self.is_below_reserve {
            return has_paused(INTERVAL);
        }
        let stays_tight = self.tight_since.is_some_and(|since| since.elapsed() >= DELAY_ABOVE_RESERVE);
        stays_tight && has_paused(INTERVAL_ABOVE_RESERVE)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Records the same measurement every second, and makes every attempt that is due. Returns the time of
    /// each attempt, in seconds.
    async fn attempts(
        schedule: &mut HandoverSchedule,
        seconds: u32,
        is_tight: bool,
        is_below_reserve: bool,
    ) -> Vec<u32> {
        let mut attempts = Vec::new();
        for second in 0..seconds {
            schedule.record(is_tight, is_below_reserve);
            if schedule.is_due() {
                schedule.record_attempt();
                attempts.push(second);
            }
            advance(Duration::from_secs(1)).await;
        }
        attempts
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_tries_more_often_once_it_is_below_its_reserve() {
        let schedule = &mut HandoverSchedule::default();
        assert_eq!(attempts(schedule, 400, true, false).await, [5, 305]);
        assert_eq!(attempts(schedule, 25, true, true).await, [0, 10, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_brief_shortage_above_the_reserve_causes_no_attempt() {
        let schedule = &mut HandoverSchedule::default();
        for (seconds, is_tight) in [(60, false), (4, true), (1, false), (4, true)] {
            assert!(attempts(schedule, seconds, is_tight, false).await.is_empty());
        }
    }
}
