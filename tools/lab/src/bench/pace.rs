//! Decides when operations start.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::sync::Semaphore;

/// The time window of a run. Operations count if they start between `measure_from` and `end`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub start: Instant,
    /// The end of the warm-up.
    pub measure_from: Instant,
    /// No operation starts at or after this time.
    pub end: Instant,
}

impl Window {
    pub fn start_now(warmup: Duration, duration: Duration) -> Window {
        let start = Instant::now();
        Window { start, measure_from: start + warmup, end: start + warmup + duration }
    }

    /// Whether an operation that starts at `start` is measured.
    pub fn measures(&self, start: Instant) -> bool {
        self.measure_from <= start && start < self.end
    }
}

/// Schedules the clients' operations. Clones share the schedule.
#[derive(Clone)]
pub(super) struct Pace {
    window: Window,
    open_loop: Option<Arc<OpenLoop>>,
}

/// A schedule in which operations become due at fixed intervals, whether or not a client is free.
struct OpenLoop {
    interval: Duration,
    /// Holds one permit for each operation that is due but has not started.
    due: Semaphore,
    started: AtomicU64,
    released: AtomicU64,
}

/// The scheduler's minimum sleep time. At higher rates, several operations become due at once.
const TICK_MIN: Duration = Duration::from_micros(100);

impl Pace {
    /// Creates an open loop with `rate` operations per second, or a closed loop if `rate` is
    /// `None`.
    pub fn new(window: Window, rate: Option<u32>) -> Pace {
        let open_loop = rate.map(|rate| {
            let open_loop = Arc::new(OpenLoop {
                interval: Duration::from_secs(1) / rate.max(1),
                due: Semaphore::new(0),
                started: AtomicU64::new(0),
                released: AtomicU64::new(0),
            });
            let scheduler = open_loop.clone();
            // The scheduler has its own thread, because Tokio's timers have millisecond resolution, and a
            // late wake-up would be counted as latency.
            thread::spawn(move || scheduler.release_until_end(window));
            open_loop
        });
        Pace { window, open_loop }
    }

    /// Waits until the next operation is due, and returns its scheduled start. `None` at the end of
    /// the run.
    pub async fn next_start(&self) -> Option<Instant> {
        let Some(open_loop) = &self.open_loop else {
            let now = Instant::now();
            return (now < self.window.end).then_some(now);
        };
        open_loop.due.acquire().await.ok()?.forget();
        let number = open_loop.started.fetch_add(1, Ordering::Relaxed);
        Some(open_loop.scheduled_start(self.window.start, number))
    }

    /// Returns the number of operations that were due but never started. `None` for a closed loop.
    pub fn behind(&self) -> Option<u64> {
        let open_loop = self.open_loop.as_ref()?;
        let started = open_loop.started.load(Ordering::Relaxed);
        Some(open_loop.released.load(Ordering::Relaxed).saturating_sub(started))
    }
}

impl OpenLoop {
    fn scheduled_start(&self, run_start: Instant, number: u64) -> Instant {
        run_start + Duration::from_nanos((self.interval.as_nanos() as u64).saturating_mul(number))
    }

    /// Releases operations as they become due, until the end of the run.
    fn release_until_end(&self, window: Window) {
        let mut released = 0;
        loop {
            let now = Instant::now().min(window.end);
            let intervals = ((now - window.start).as_nanos() / self.interval.as_nanos().max(1)) as u64;
            // One operation is due at the start of each interval, but none at the end of the run.
            let due = if now == window.end { intervals } else { intervals + 1 };
            self.due.add_permits(due.saturating_sub(released) as usize);
            released = released.max(due);
            self.released.store(released, Ordering::Relaxed);
            if now == window.end {
                return self.due.close();
            }
            let next = self.scheduled_start(window.start, released).min(window.end);
            thread::sleep(next.saturating_duration_since(Instant::now()).max(TICK_MIN));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_open_loop_measures_from_the_scheduled_start() {
        let window = Window::start_now(Duration::ZERO, Duration::from_secs(3600));
        let pace = Pace::new(window, Some(100));
        // The client is busy at first, so the next operations start late.
        tokio::time::sleep(Duration::from_millis(60)).await;
        for number in 0..5 {
            let start = pace.next_start().await.expect("an operation is due");
            assert_eq!(start - window.start, Duration::from_millis(10 * number));
        }
        assert_eq!(pace.open_loop.expect("an open loop").started.load(Ordering::Relaxed), 5);

        let pace = Pace::new(Window::start_now(Duration::ZERO, Duration::from_millis(200)), Some(100));
        let started = u64::from(pace.next_start().await.is_some());
        // No run has this many operations, so the wait lasts until the end.
        pace.open_loop
            .as_ref()
            .expect("an open loop")
            .due
            .acquire_many(1000)
            .await
            .map(drop)
            .expect_err("the end");
        assert_eq!(pace.next_start().await, None, "the run has ended");
        assert_eq!(pace.behind(), Some(20 - started), "20 operations were due");
    }

    #[tokio::test]
    async fn a_closed_loop_ends_with_the_run() {
        let pace = Pace::new(Window::start_now(Duration::ZERO, Duration::from_secs(3600)), None);
        let start = pace.next_start().await.expect("the run has just started");
        assert!(pace.window.measures(start) && pace.behind().is_none());
        let pace = Pace::new(Window { end: Instant::now(), ..pace.window }, None);
        assert_eq!(pace.next_start().await, None);
    }
}
