//! Records latencies and errors. The recorder is sharded to reduce lock contention.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use super::{connection::ErrorKind, pace::Window};

const SHARDS_MAX: usize = 16;

/// The range and precision of latencies: 1 µs to two minutes in nanoseconds, with three significant
/// digits.
const LATENCY_MIN: u64 = 1_000;
const LATENCY_MAX: u64 = 120_000_000_000;
const DIGITS: u8 = 3;

/// A histogram of latencies in nanoseconds.
pub(super) type Latencies = Histogram<u64>;

/// Creates an empty histogram. Never panics, because its bounds are valid constants.
pub(super) fn latencies() -> Latencies {
    Histogram::new_with_bounds(LATENCY_MIN, LATENCY_MAX, DIGITS).expect("valid bounds")
}

/// Counts that are available while a run is in progress.
#[derive(Clone, Debug, Default)]
pub struct LiveStats {
    /// The time since the clients started.
    pub elapsed: Duration,
    /// Whether the warm-up is over.
    pub measuring: bool,
    /// Successful operations per second since the last report.
    pub ops_per_s: f64,
    /// The 99th percentile latency since the last report, in milliseconds.
    pub p99_ms: f64,
    /// Failed operations since the clients started.
    pub errors: u64,
}

/// The number of errors by kind.
pub(super) type Errors = BTreeMap<&'static str, u64>;

struct Shard {
    /// Latencies and errors within the measurement window.
    latencies: Latencies,
    errors: Errors,
    /// Latencies since the last progress report.
    recent: Latencies,
    /// Failed operations since the clients started.
    failed: u64,
}

pub(super) struct Recorder {
    window: Window,
    shards: Vec<Mutex<Shard>>,
}

impl Recorder {
    /// Creates a recorder for this many concurrent clients.
    pub fn new(window: Window, clients: usize) -> Recorder {
        let shard =
            || Shard { latencies: latencies(), errors: Errors::new(), recent: latencies(), failed: 0 };
        Recorder { window, shards: (0..clients.clamp(1, SHARDS_MAX)).map(|_| Mutex::new(shard())).collect() }
    }

    /// Records an operation that has just completed. `start` determines whether it falls within the
    /// measurement window.
    pub fn record(&self, client: usize, start: Instant, result: Result<(), ErrorKind>) {
        let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let is_measured = self.window.measures(start);
        let shard = &mut *self.shards[client % self.shards.len()].lock();
        match result {
            Ok(()) => {
                shard.recent.saturating_record(nanos);
                if is_measured {
                    shard.latencies.saturating_record(nanos);
                }
            }
            Err(ErrorKind { name: kind, .. }) => {
                shard.failed += 1;
                if is_measured {
                    *shard.errors.entry(kind).or_default() += 1;
                }
            }
        }
    }

    /// Returns the counts for a progress report. `interval` is the time since the last one.
    pub fn take_live(&self, interval: Duration) -> LiveStats {
        let (mut recent, mut errors) = (latencies(), 0);
        for shard in &self.shards {
            let shard = &mut *shard.lock();
            // Adding histograms with equal bounds never fails.
            let _ = recent.add(&shard.recent);
            shard.recent.reset();
            errors += shard.failed;
        }
        let now = Instant::now();
        LiveStats {
            elapsed: now - self.window.start,
            measuring: self.window.measure_from <= now,
            ops_per_s: recent.len() as f64 / interval.as_secs_f64().max(1e-3),
            p99_ms: millis(recent.value_at_quantile(0.99)),
            errors,
        }
    }

    /// Returns the latencies and errors within the measurement window.
    pub fn total(&self) -> (Latencies, Errors) {
        let (mut total, mut errors) = (latencies(), Errors::new());
        for shard in &self.shards {
            let shard = shard.lock();
            let _ = total.add(&shard.latencies);
            shard.errors.iter().for_each(|(kind, count)| *errors.entry(kind).or_default() += count);
        }
        (total, errors)
    }
}

/// Converts nanoseconds to milliseconds, rounded to microseconds.
pub(super) fn millis(nanos: u64) -> f64 {
    (nanos as f64 / 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_that_start_within_the_measurement_window_count() {
        let window = Window::start_now(Duration::from_millis(50), Duration::from_millis(50));
        let recorder = Recorder::new(window, 18);
        recorder.record(0, window.start, Ok(()));
        recorder.record(1, window.measure_from, Ok(()));
        recorder.record(17, window.measure_from, Err(ErrorKind::new("deadline")));
        recorder.record(2, window.end, Err(ErrorKind::new("deadline")));
        let live = recorder.take_live(Duration::from_secs(1));
        assert_eq!((live.ops_per_s.round(), live.errors), (2.0, 2));
        assert_eq!(
            recorder.take_live(Duration::from_secs(1)).ops_per_s,
            0.0,
            "each operation is reported once"
        );
        let (latencies, errors) = recorder.total();
        assert_eq!((latencies.len(), errors), (1, Errors::from([("deadline", 1)])));
    }

    #[test]
    fn percentiles_cover_all_shards() {
        let window = Window::start_now(Duration::ZERO, Duration::from_secs(60));
        let recorder = Recorder::new(window, SHARDS_MAX);
        for millis in 1..=1000u64 {
            let shard = &recorder.shards[millis as usize % SHARDS_MAX];
            shard.lock().latencies.saturating_record(millis * 1_000_000);
        }
        let (latencies, _) = recorder.total();
        for (quantile, expected) in [(0.5, 500.0), (0.95, 950.0), (0.99, 990.0), (0.999, 999.0)] {
            let found = millis(latencies.value_at_quantile(quantile));
            assert!((found / expected - 1.0).abs() < 0.002, "{quantile}: {found}, not {expected}");
        }
        assert!((millis(latencies.max()) / 1000.0 - 1.0).abs() < 0.002);
        assert_eq!(millis(1_234_567), 1.235);
    }
}
