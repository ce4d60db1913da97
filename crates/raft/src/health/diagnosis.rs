//! Decides from a member's delays whether it is sick.

use std::time::Duration;

use super::{SLOWER_BY, Sickness, SicknessCause};
use crate::timeouts::Timeouts;

/// How long each part of a member makes work wait at this moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    /// The sync of the log that is in progress.
    pub syncing: Duration,
    /// The last sync that has ended.
    pub synced: Duration,
    /// The batch of entries that is being applied.
    pub applying: Duration,
    /// How late a timer was, apart from the member's own work.
    pub processor: Duration,
}

impl Delays {
    pub fn longest(&self) -> Duration {
        self.syncing.max(self.synced).max(self.applying).max(self.processor)
    }
}

pub struct Diagnosis {
    timeouts: Timeouts,
    /// The accumulated time for which the member has lagged. It shrinks while the member keeps up, and never exceeds
    /// `slow_for`.
    strain: Duration,
    sickness: Option<Sickness>,
    /// The last known delay of a majority.
    last_majority: Option<Duration>,
}

impl Diagnosis {
    pub fn new(timeouts: Timeouts) -> Diagnosis {
        Diagnosis { timeouts, strain: Duration::ZERO, sickness: None, last_majority: None }
    }

    /// Updates the diagnosis with new delays, and returns the member's sickness, if any. `passed` is the time since
    /// the previous update. `majority` is the delay that a majority of the voters stays within, if it is known.
    pub fn update(
        &mut self,
        delays: Delays,
        majority: Option<Duration>,
        passed: Duration,
    ) -> Option<Sickness> {
        let (slow_for, stuck_after) = (self.timeouts.slow_for(), self.timeouts.stuck_after());
        // One long pause of the process is not a lasting condition.
        let passed = passed.min(slow_for / 8);
        // Without a leader, the majority's delay is unknown. The strain then grows against the last known value, so
        // that a slow member that wins the election hands over leadership soon. But that old value cannot make the
        // member sick, because it may be the only member that can win.
        self.last_majority = majority.or(self.last_majority);
        let compared = if self.sickness.is_some() { majority } else { self.last_majority };
        match self.symptom(delays, compared) {
            Some(symptom) => {
                self.strain = slow_for.min(self.strain + passed);
                let strain_max = if symptom.is_stuck { slow_for / 4 } else { slow_for };
                let is_confirmed = self.symptom(delays, majority).is_some();
                if self.sickness.is_some() || (self.strain >= strain_max && is_confirmed) {
                    self.sickness = Some(symptom);
                }
            }
            None => {
                // The strain of a healthy member shrinks twice as fast, so that occasional delays never add up.
                let relief = if self.sickness.is_some() { passed } else { passed * 2 };
                self.strain = self.strain.saturating_sub(relief);
                self.sickness = self.sickness.filter(|_| !self.strain.is_zero());
            }
        }
        if let Some(sickness) = &mut self.sickness {
            sickness.is_stuck &= delays.syncing.max(delays.applying) >= stuck_after;
        }
        self.sickness
    }

    /// Returns the longest delay that is far above the majority's.
    fn symptom(&self, delays: Delays, majority: Option<Duration>) -> Option<Sickness> {
        let (delay_min, stuck_after) = (self.timeouts.delay_min, self.timeouts.stuck_after());
        let sickness = |cause, delay, running| Sickness { cause, delay, is_stuck: running >= stuck_after };
        let disk = sickness(SicknessCause::Disk, delays.syncing.max(delays.synced), delays.syncing);
        if delays.syncing >= self.timeouts.hung_after() {
            return Some(disk);
        }
        let parts = [
            (disk, delay_min),
            (sickness(SicknessCause::State, delays.applying, delays.applying), delay_min),
            // A call waits for the processor several times.
            (sickness(SicknessCause::Processor, delays.processor, Duration::ZERO), delay_min / 2),
        ];
        let far_above = majority? * SLOWER_BY;
        let lagging = parts.into_iter().filter(|(part, floor)| part.delay >= far_above.max(*floor));
        lagging.map(|(part, _)| part).max_by_key(|part| (part.is_stuck, part.delay))
    }
}

#[cfg(test)]
mod tests {
    use quorate_config::Config;

    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const STEP: Duration = ms(25);

    fn healthy() -> Diagnosis {
        Diagnosis::new(Timeouts::new(&Config::default()))
    }

    /// Returns when the member is found sick, if that happens within a minute.
    fn falls_sick(
        majority: Option<Duration>,
        delays: impl Fn(Duration) -> Delays,
    ) -> Option<(u128, Sickness)> {
        let mut diagnosis = healthy();
        let mut times = (1..2400).map(|step| STEP * step);
        times.find_map(|now| Some((now.as_millis(), diagnosis.update(delays(now), majority, STEP)?)))
    }

    fn syncs(synced: Duration) -> Delays {
        Delays { synced, ..Delays::default() }
    }

    #[test]
    fn a_member_is_sick_only_if_it_stays_far_behind_the_majority() {
        let (at, sickness) = falls_sick(Some(ms(2)), |_| syncs(ms(300))).unwrap();
        assert_eq!((at, sickness.to_string().as_str()), (2100, "its disk is slow: a sync takes 300 ms"));
        assert_eq!(falls_sick(Some(ms(200)), |_| syncs(ms(300))), None, "all are slow");
        assert_eq!(falls_sick(None, |_| syncs(ms(300))), None, "no majority is healthy");
        assert_eq!(falls_sick(Some(ms(1)), |_| syncs(ms(30))), None, "below the floor");
        let now_and_then = |now: Duration| syncs(ms(if now.as_secs().is_multiple_of(2) { 300 } else { 1 }));
        assert_eq!(falls_sick(Some(ms(2)), now_and_then), None);
    }

    #[test]
    fn a_member_that_was_slow_during_an_election_is_sick_as_soon_as_a_majority_reports() {
        let mut diagnosis = healthy();
        diagnosis.update(syncs(ms(2)), Some(ms(2)), STEP);
        assert!((0..200).all(|_| diagnosis.update(syncs(ms(300)), None, STEP).is_none()));
        assert!(diagnosis.update(syncs(ms(300)), Some(ms(2)), STEP).is_some());
    }

    #[test]
    fn a_hang_is_found_sooner_and_even_without_a_majority() {
        let hang = |syncing| Delays { syncing, ..Delays::default() };
        let found = |majority| falls_sick(majority, hang).map(|(at, sickness)| (at, sickness.is_stuck));
        assert_eq!(found(Some(ms(2))), Some((700, true)));
        assert_eq!(found(None), Some((5750, true)));
    }

    #[test]
    fn a_large_command_that_delays_all_members_is_no_sickness() {
        let applying = |now: Duration| Delays { applying: now.min(ms(12_000)), ..Delays::default() };
        assert_eq!(falls_sick(Some(ms(5000)), applying), None);
        assert_eq!(falls_sick(Some(ms(2)), applying).unwrap().1.cause, SicknessCause::State);
    }

    #[test]
    fn one_pause_is_no_sickness_and_a_sick_member_recovers() {
        let mut diagnosis = healthy();
        let paused = Delays { syncing: ms(3000), processor: ms(3000), ..Delays::default() };
        assert_eq!(diagnosis.update(paused, Some(ms(2)), ms(3000)), None);
        let mut steps = |delays, count| {
            (0..count)
                .map(|_| diagnosis.update(delays, Some(ms(2)), STEP))
                .collect::<Vec<_>>()
                .pop()
                .flatten()
        };
        let starved = Delays { processor: ms(70), ..Delays::default() };
        assert_eq!(steps(starved, 100).unwrap().cause, SicknessCause::Processor);
        assert!(steps(Delays::default(), 80).is_some());
        assert_eq!(steps(Delays::default(), 5), None);
    }
}
