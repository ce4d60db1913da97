//! Latency histograms for the stages of an operation. They are always enabled.
//!
//! Recording takes a few atomic additions. The caller measures the time, so this module needs no
//! clock. Times are in microseconds. A quantile is the upper bound of its bucket, at most 12.5 %
//! above the true value.

use std::{
    array,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use quorate_common::pb::v1::status_response;

/// A stage of processing an operation. The variants are in the same order as `NAMES`.
#[derive(Clone, Copy, Debug)]
pub enum Stage {
    /// A write, from admission to response, on the member that received it.
    Write,
    /// A write on the leader, from when it is proposed to Raft until its result is available.
    Propose,
    /// An append, until it is synced to this member's disk.
    LogSync,
    /// An append, until it is committed and ready to be applied.
    Commit,
    /// Applying a batch of entries.
    Apply,
    /// The time a read waits for a quorum to confirm the leader.
    Round,
    /// The time a read waits for this member to apply the log up to the read index.
    CatchUp,
}

/// The names of the stages that `quorate status` shows.
const NAMES: [&str; 7] = ["write", "propose", "log_sync", "commit", "apply", "round", "catch_up"];

/// The latency histograms of one member.
#[derive(Debug)]
pub struct Stages([Histogram; NAMES.len()]);

impl Default for Stages {
    fn default() -> Stages {
        Stages(array::from_fn(|_| Histogram::default()))
    }
}

impl Stages {
    /// Records how long a stage took.
    pub fn record(&self, stage: Stage, took: Duration) {
        self.0[stage as usize].record_time(took);
    }

    /// Returns the name and the histogram of each stage, for metrics.
    pub fn buckets(&self) -> impl Iterator<Item = (&'static str, Buckets)> {
        NAMES.into_iter().zip(self.0.iter().map(Histogram::buckets))
    }

    /// Returns the latencies of all stages that were recorded at least once.
    pub fn times(&self) -> Vec<status_response::Stage> {
        self.0.iter().zip(NAMES).filter_map(|(histogram, name)| histogram.times(name)).collect()
    }
}

/// Number of buckets per power of two.
const BUCKETS_PER_POWER: usize = 8;
/// Binary logarithm of [`BUCKETS_PER_POWER`].
const BUCKET_BITS: u32 = 3;
/// Total number of buckets. They cover about half an hour; the last one also counts longer times.
const BUCKETS: usize = 29 * BUCKETS_PER_POWER;

/// A histogram in the form that Prometheus expects.
#[derive(Clone, Debug)]
pub struct Buckets {
    /// The sum of all samples, in seconds.
    pub sum: f64,
    /// The number of samples.
    pub count: u64,
    /// The upper bound of each bucket in seconds, and the number of samples in it.
    pub counts: Vec<(f64, u64)>,
}

/// A latency distribution.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
    max: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { buckets: array::from_fn(|_| AtomicU64::new(0)), sum: 0.into(), max: 0.into() }
    }
}

/// Returns the bucket for a value. Values below 8 have their own buckets; above that, each power of
/// two is split into eight.
fn bucket(value: u64) -> usize {
    let power = value.max(1).ilog2();
    if power < BUCKET_BITS {
        return value as usize;
    }
    let part = (value >> (power - BUCKET_BITS)) as usize - BUCKETS_PER_POWER;
    ((power - BUCKET_BITS + 1) as usize * BUCKETS_PER_POWER + part).min(BUCKETS - 1)
}

/// Returns the highest value in a bucket.
fn upper_bound(bucket: usize) -> u64 {
    let (power, part) = (bucket / BUCKETS_PER_POWER, bucket % BUCKETS_PER_POWER);
    match power {
        0 => part as u64,
        power => ((BUCKETS_PER_POWER + part + 1) as u64) << (power - 1),
    }
    .saturating_sub(u64::from(power > 0))
}

impl Histogram {
    /// Records a time in microseconds.
    pub fn record(&self, value: u64) {
        self.buckets[bucket(value)].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add(value, Ordering::Relaxed);
        // A new maximum is rare, and a load is cheaper than an exchange.
        if value > self.max.load(Ordering::Relaxed) {
            self.max.fetch_max(value, Ordering::Relaxed);
        }
    }

    /// Records a duration.
    pub fn record_time(&self, took: Duration) {
        self.record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the distribution with one bucket for each power of two.
    pub fn buckets(&self) -> Buckets {
        let count = |buckets: &[AtomicU64]| buckets.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        let powers = self.buckets.chunks(BUCKETS_PER_POWER).enumerate();
        let seconds = |micros: u64| micros as f64 / 1e6;
        let bound = |power| match (power + 1) * BUCKETS_PER_POWER {
            BUCKETS => f64::INFINITY,
            end => seconds(upper_bound(end - 1)),
        };
        let counts: Vec<_> = powers.map(|(power, buckets)| (bound(power), count(buckets))).collect();
        let sum = seconds(self.sum.load(Ordering::Relaxed));
        Buckets { sum, count: counts.iter().map(|(_, count)| count).sum(), counts }
    }

    fn times(&self, name: &str) -> Option<status_response::Stage> {
        let counts: Vec<u64> = self.buckets.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        let count: u64 = counts.iter().sum();
        let max_us = self.max.load(Ordering::Relaxed);
        let quantile = |share: u64| {
            let rank = (count * share).div_ceil(100);
            let mut passed = 0;
            let found = counts.iter().position(|count| {
                passed += count;
                passed >= rank
            });
            found.map_or(max_us, |found| upper_bound(found).min(max_us))
        };
        let mean_us = self.sum.load(Ordering::Relaxed).checked_div(count)?;
        let (name, p50_us, p99_us) = (name.to_owned(), quantile(50), quantile(99));
        Some(status_response::Stage { name, count, mean_us, p50_us, p99_us, max_us })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_ends_at_most_an_eighth_above_its_values() {
        let values =
            (0..5000).chain((0..30).flat_map(|power| [1 << power, (1 << power) + 1, (2 << power) - 1]));
        for value in values {
            let upper = upper_bound(bucket(value));
            assert!(upper >= value, "{value} is above its bucket's upper bound {upper}");
            assert!(upper - value <= value / 8, "{value} is rounded up too far, to {upper}");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_match_the_recorded_times() {
        let stages = Stages::default();
        for micros in 1..=1000 {
            stages.record(Stage::Apply, Duration::from_micros(micros));
        }
        let times = stages.times();
        let [apply] = &times[..] else { panic!("{times:?}") };
        assert_eq!((&*apply.name, apply.count, apply.mean_us, apply.max_us), ("apply", 1000, 500, 1000));
        assert!((500..=562).contains(&apply.p50_us), "{apply:?}");
        assert!((990..=1000).contains(&apply.p99_us), "{apply:?}");
    }

    #[test]
    fn buckets_for_metrics_count_each_value_once() {
        let histogram = Histogram::default();
        for micros in [0, 7, 8, 1000, u64::MAX / 2] {
            histogram.record(micros);
        }
        let Buckets { count, counts, .. } = histogram.buckets();
        assert_eq!(count, 5);
        assert_eq!(counts[..2], [(7e-6, 2), (15e-6, 1)]);
        assert_eq!(counts.last(), Some(&(f64::INFINITY, 1)));
    }

    #[test]
    fn all_quantiles_of_a_single_sample_equal_that_sample() {
        let stages = Stages::default();
        stages.record(Stage::Round, Duration::from_millis(7));
        let times = stages.times().remove(0);
        assert_eq!((times.p50_us, times.p99_us, times.max_us), (7000, 7000, 7000));
    }
}
