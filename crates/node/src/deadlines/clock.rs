//! The clock on which leases run out. It stands still while no client can renew a lease: while the leader has no
//! quorum, has yet to take the leases over, or does not run at all. Only in a lone store do pauses count.
//!
//! It never runs faster than the machine's clock, so no lease ends early.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_common::env::Moment;

/// The maximum time that counts between two ticks. If the gap is longer, the process is assumed to have been paused
/// for the rest of it.
const STEP_MAX: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct ServiceClock(Mutex<Option<Tick>>);

#[derive(Clone, Copy)]
struct Tick {
    at: Moment,
    reading: Moment,
    is_running: bool,
    /// Whether a pause of the process counts, because every holder of a lease is paused with it.
    counts_pauses: bool,
    /// Time that the clock counted during an outage, before the outage was noticed. The clock cannot run backwards,
    /// so it compensates by standing still for this long after it resumes.
    owed: Duration,
}

impl Tick {
    /// How much of the time until `now` counts, if none is owed.
    fn served(&self, now: Moment) -> Duration {
        let step_max = if self.counts_pauses { Duration::MAX } else { STEP_MAX };
        if self.is_running { now.since(self.at).min(step_max) } else { Duration::ZERO }
    }

    fn reading_at(&self, now: Moment) -> Moment {
        self.reading + self.served(now).saturating_sub(self.owed)
    }

    fn moved_to(&self, now: Moment) -> Tick {
        Tick {
            at: now,
            reading: self.reading_at(now),
            owed: self.owed.saturating_sub(self.served(now)),
            ..*self
        }
    }
}

impl ServiceClock {
    /// Returns the reading at `now` on the machine's clock.
    pub fn read(&self, now: Moment) -> Moment {
        self.0.lock().map_or(now, |tick| tick.reading_at(now))
    }

    /// Like [`ServiceClock::read`], and makes the time from `now` on count although the last tick was long ago. Ticks are
    /// rare while there are no leases.
    pub fn wake(&self, now: Moment) -> Moment {
        let mut last = self.0.lock();
        *last = last.map(|tick| tick.moved_to(now));
        last.map_or(now, |tick| tick.reading)
    }

    /// Advances the clock to `now`, and decides whether it runs until the next tick. `unserved_for` is `None` while
    /// clients can renew their leases. Otherwise the clock stops, and the value says how long ago renewals became
    /// impossible. With `counts_pauses`, all the time until the next tick counts, even if the machine sleeps.
    pub fn tick(&self, now: Moment, unserved_for: Option<Duration>, counts_pauses: bool) {
        let mut last = self.0.lock();
        let tick = last.unwrap_or(Tick {
            at: now,
            reading: now,
            is_running: true,
            counts_pauses,
            owed: Duration::ZERO,
        });
        let counted_in_vain = unserved_for.filter(|_| tick.is_running).unwrap_or_default();
        let tick = tick.moved_to(now);
        let owed = tick.owed.max(counted_in_vain);
        *last = Some(Tick { is_running: unserved_for.is_none(), counts_pauses, owed, ..tick });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_counts_in_a_lone_store_even_before_the_next_tick() {
        let (clock, at) = (ServiceClock::default(), |hours| Moment::from_origin(Duration::from_hours(hours)));
        clock.tick(at(1), None, true);
        assert_eq!(clock.read(at(9)), at(9), "a renewal must not start its countdown before the sleep");

        clock.tick(at(9), None, false);
        assert_eq!(clock.read(at(17)), at(9) + STEP_MAX, "the store has got clients");
    }

    #[test]
    fn outages_and_pauses_do_not_count() {
        let (clock, at) = (ServiceClock::default(), |ms| Moment::from_origin(Duration::from_millis(ms)));
        let ticks = |times: std::ops::RangeInclusive<u64>, unserved_for| {
            times.step_by(50).for_each(|ms| clock.tick(at(ms), unserved_for, false));
        };
        ticks(0..=1650, None);
        assert_eq!(clock.read(at(1680)), at(1680));
        ticks(1700..=8950, Some(Duration::from_millis(700)));
        ticks(9000..=10_000, None);
        assert_eq!(clock.read(at(10_000)), at(2000), "the quorum was lost from 1 s to 9 s");
        clock.tick(at(60_000), None, false);
        assert_eq!(clock.read(at(60_000)), at(2250), "the process was paused");
        let granted = clock.wake(at(60_900));
        assert_eq!(
            clock.read(at(60_940)).since(granted),
            Duration::from_millis(40),
            "the first lease runs at once"
        );
    }
}
