//! Times the operations of a part that completes them in order, such as the log.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The throughput expected of a healthy member. The time that an operation's bytes take at this rate is subtracted
/// from its delay, so that a large write does not look like a slow disk.
const BYTES_PER_SEC: f64 = 20e6;

/// Measures how long operations wait, including those that never complete. All clones share it.
#[derive(Clone, Default)]
pub struct Stopwatch(Arc<Mutex<Laps>>);

#[derive(Default)]
struct Laps {
    /// The operations in progress, oldest first. The part's own queue bounds them.
    running: VecDeque<Running>,
    bytes_begun: u64,
    bytes_ended: u64,
    last: Option<Ended>,
    /// The long operation that [`Stopwatch::recent_peak`] remembers.
    peak: Option<Ended>,
}

struct Running {
    began: Instant,
    bytes: u64,
    bytes_ended_before: u64,
}

/// An operation that has ended.
#[derive(Clone, Copy)]
pub struct Ended {
    pub delay: Duration,
    pub at: Instant,
}

/// An operation in progress. It ends when this is dropped.
pub struct Lap(Stopwatch);

impl Stopwatch {
    /// Begins an operation that moves `bytes`.
    pub fn begin(&self, bytes: usize) -> Lap {
        let (mut laps, bytes) = (self.0.lock(), bytes as u64);
        let running = Running { began: Instant::now(), bytes, bytes_ended_before: laps.bytes_ended };
        laps.running.push_back(running);
        laps.bytes_begun += bytes;
        Lap(self.clone())
    }

    /// The delay of the oldest operation in progress, if there is one. Its wait for earlier operations does not count,
    /// or a slow part with a queue would seem to hang.
    pub fn running(&self) -> Option<Duration> {
        let (laps, now) = (self.0.lock(), Instant::now());
        let delay = laps.delay_of(laps.running.front()?, now);
        Some(laps.last.map_or(delay, |last| delay.min(now - last.at)))
    }

    pub fn last(&self) -> Option<Ended> {
        self.0.lock().last
    }

    /// The delay of the longest recent operation. An operation counts as recent for `SLOWER_BY` times its own delay
    /// after it has ended, so a longer stall is remembered for longer.
    pub fn recent_peak(&self) -> Duration {
        let peak = self.0.lock().peak.filter(|peak| peak.is_recent(Instant::now()));
        peak.map_or(Duration::ZERO, |peak| peak.delay)
    }
}

impl Laps {
    /// Returns how long an operation has taken, minus the time allowed for moving data. The allowance covers all
    /// bytes that were in progress at any time since the operation began, because it may have waited for any of them.
    fn delay_of(&self, running: &Running, now: Instant) -> Duration {
        let bytes = self.bytes_begun - running.bytes_ended_before;
        (now - running.began).saturating_sub(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SEC))
    }
}

impl Ended {
    fn is_recent(&self, now: Instant) -> bool {
        now - self.at < self.delay * super::SLOWER_BY
    }
}

impl Drop for Lap {
    fn drop(&mut self) {
        let (mut laps, at) = (self.0.0.lock(), Instant::now());
        let Some(running) = laps.running.pop_front() else { return };
        let ended = Ended { delay: laps.delay_of(&running, at), at };
        laps.bytes_ended += running.bytes;
        laps.last = Some(ended);
        laps.peak = laps.peak.filter(|peak| peak.is_recent(at) && peak.delay > ended.delay).or(Some(ended));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn an_operation_counts_before_it_ends_and_is_remembered_afterwards() {
        let watch = Stopwatch::default();
        let lap = watch.begin(0);
        advance(SECOND).await;
        assert_eq!(watch.running(), Some(SECOND));
        drop(lap);
        drop(watch.begin(0));
        assert_eq!((watch.running(), watch.last().unwrap().delay), (None, Duration::ZERO));
        assert_eq!(watch.recent_peak(), SECOND);
        advance(SECOND * 4).await;
        assert_eq!(watch.recent_peak(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_moves_does_not_hang() {
        let watch = Stopwatch::default();
        let [first, _second] = [watch.begin(0), watch.begin(0)];
        advance(SECOND).await;
        drop(first);
        advance(SECOND).await;
        assert_eq!(watch.running(), Some(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_large_write_is_no_delay() {
        let watch = Stopwatch::default();
        let laps = [watch.begin(40_000_000), watch.begin(0)];
        advance(SECOND).await;
        drop(laps);
        assert_eq!(watch.last().unwrap().delay, Duration::ZERO);
    }
}
