//! Lets periodic tasks wake up together. Waking a thread costs more than most of them do.

use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::Inner;

impl Inner {
    /// The next multiple of `interval` since this member started.
    pub(crate) fn next_tick(&self, interval: Duration) -> Instant {
        let now = Instant::now();
        now + interval
            - Duration::from_nanos(((now - self.first_tick).as_nanos() % interval.as_nanos()) as u64)
    }

    /// Waits until the [next tick](Inner::next_tick), which is at most `interval` away.
    pub(crate) fn tick(&self, interval: Duration) -> Sleep {
        sleep_until(self.next_tick(interval))
    }
}
