//! The time slots in which members attempt periodic backups.

use std::{ops::Range, time::Duration};

/// The number of time slots in an interval.
const SLOTS: u64 = 4;

/// A time slot in which one member may attempt a backup. Each backup interval is divided into
/// [`SLOTS`] such slots. Times are relative to the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSlot {
    pub start: Duration,
    pub length: Duration,
    /// The start of the backup interval that contains this slot.
    pub interval: Duration,
}

impl TimeSlot {
    /// Returns the first slot that begins after `now`. Members whose clocks agree compute the same slot.
    pub fn after(now: Duration, interval: Duration) -> TimeSlot {
        let length_ms = (interval.as_millis() as u64 / SLOTS).max(1);
        let number = now.as_millis() as u64 / length_ms + 1;
        let begin = |number: u64| Duration::from_millis(number * length_ms);
        TimeSlot { start: begin(number), length: begin(1), interval: begin(number - number % SLOTS) }
    }

    /// The dates, in whole seconds, that a backup of this interval can have by now. They include the next
    /// slot, because another member's clock may be ahead.
    pub fn dates(&self) -> Range<u64> {
        self.interval.as_secs()..(self.start + 2 * self.length).as_secs() + 1
    }

    /// The length of a backup interval.
    pub fn interval_length(&self) -> Duration {
        self.length * SLOTS as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_has_four_slots() {
        let at = |minutes: u64| TimeSlot::after(Duration::from_secs(60 * minutes), Duration::from_secs(3600));
        let minutes = |slot: TimeSlot| (slot.start.as_secs() / 60, slot.interval.as_secs() / 60);
        assert_eq!(
            [0, 14, 15, 59, 60].map(|now| minutes(at(now))),
            [(15, 0), (15, 0), (30, 0), (60, 60), (75, 60)]
        );
    }
}
