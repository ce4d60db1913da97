//! Tracks how long this process has recently had to wait for a processor.

use std::time::Duration;

/// A wait counts for one to two periods of this length.
const PERIOD: Duration = Duration::from_secs(2);

/// The longest waits of the current period and the one before it.
#[derive(Default)]
pub struct Lateness {
    period: u128,
    peaks: [Duration; 2],
}

impl Lateness {
    /// Adds how late a timer was at the time `now`, and returns the longest recent wait.
    pub fn add(&mut self, lateness: Duration, now: Duration) -> Duration {
        let period = now.as_millis() / PERIOD.as_millis();
        if period != self.period {
            (self.period, self.peaks) = (period, [Duration::ZERO, self.peaks[0]]);
        }
        self.peaks[0] = self.peaks[0].max(lateness);
        self.peaks[0].max(self.peaks[1])
    }
}

#[test]
fn a_long_wait_is_remembered_for_a_few_seconds() {
    let mut lateness = Lateness::default();
    let mut add =
        |late_ms, at| lateness.add(Duration::from_millis(late_ms), Duration::from_secs(at)).as_millis();
    assert_eq!([add(1, 0), add(90, 1), add(2, 2), add(1, 3), add(1, 4), add(1, 6)], [1, 90, 90, 90, 2, 1]);
}
