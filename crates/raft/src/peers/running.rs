//! The clock by which a member judges the silence of others. It stands still while this process is paused, so that the
//! member does not take its own pause for their silence.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Counts the time for which this process has run. Each health examination is a tick.
pub struct RunningClock {
    /// The longest normal gap between two ticks. The rest of a longer gap was a pause.
    step_max: Duration,
    last: Mutex<Tick>,
}

struct Tick {
    at: Instant,
    reading: Duration,
}

impl RunningClock {
    pub fn new(step_max: Duration) -> RunningClock {
        RunningClock { step_max, last: Mutex::new(Tick { at: Instant::now(), reading: Duration::ZERO }) }
    }

    /// How long this process has run.
    pub fn read(&self) -> Duration {
        let last = self.last.lock();
        last.reading + last.at.elapsed().min(self.step_max)
    }

    /// Returns how long this process has run since the last tick.
    pub fn tick(&self) -> Duration {
        let mut last = self.last.lock();
        let now = Instant::now();

        let ran_for = (now - last.at).min(self.step_max);
        *last = Tick { at: now, reading: last.reading + ran_for };
        ran_for
    }
}
