//! Clock skew for tests: the clocks of this process run fast, run slow, or jump ahead relative to the
//! machine's. `quorate torture` uses it to show which guarantees hold while clocks differ, and which fail
//! once clocks differ by more than leases allow.
//!
//! The skew affects Raft's clock and timers and [`super::SystemClock`], like a machine with a faulty
//! oscillator. Request deadlines and retry pauses use real time, because no guarantee depends on them.

use std::{
    fs,
    ops::RangeInclusive,
    path::PathBuf,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// This process's clock skew. Only tests initialize it, so reading the clock takes no lock in production.
static SKEW: OnceLock<Mutex<Skew>> = OnceLock::new();

fn skew() -> Option<MutexGuard<'static, Skew>> {
    SKEW.get().map(Mutex::lock)
}

/// How this process's clock deviates from the machine's.
struct Skew {
    rate: f64,
    /// The sum of all jumps.
    jumped: Duration,
    /// How far the process's clock was ahead of the machine's at `since`, in nanoseconds. Negative if it was
    /// behind.
    lead: i64,
    since: Instant,
    /// The latest time returned by [`process_time`], kept so that time never goes backwards.
    latest: Duration,
}

impl Skew {
    fn lead_at(&self, now: Instant) -> i64 {
        let passed = now.saturating_duration_since(self.since).as_nanos() as f64;
        self.lead + (passed * (self.rate - 1.0)) as i64
    }
}

/// Converts the machine time returned by `read` to this process's skewed time. The result never goes
/// backwards.
pub(super) fn process_time(read: impl FnOnce() -> Duration) -> Duration {
    let Some(mut skew) = skew() else { return read() };
    let lead = skew.lead_at(Instant::now());
    let offset = Duration::from_nanos(lead.unsigned_abs());
    let time = if lead < 0 { read().saturating_sub(offset) } else { read() + offset };
    skew.latest = skew.latest.max(time);
    skew.latest
}

/// Changes the rate. If `jumped` has grown since the last call, time also jumps ahead by the
/// difference.
fn set(rate: f64, jumped: Duration) {
    let now = Instant::now();
    let none = Skew { rate: 1.0, jumped: Duration::ZERO, lead: 0, since: now, latest: Duration::ZERO };
    let mut skew = SKEW.get_or_init(|| Mutex::new(none)).lock();
    let jump = i64::try_from(jumped.saturating_sub(skew.jumped).as_nanos()).unwrap_or(i64::MAX / 4);
    let (lead, jumped) = (skew.lead_at(now).saturating_add(jump), skew.jumped.max(jumped));
    *skew = Skew { rate, jumped, lead, since: now, latest: skew.latest };
}

/// Converts a tokio instant to this process's skewed time. The order of instants is preserved.
pub fn skewed(moment: tokio::time::Instant) -> tokio::time::Instant {
    let Some(skew) = skew() else { return moment };
    match skew.lead_at(moment.into_std()) {
        ahead @ 0.. => moment + Duration::from_nanos(ahead.unsigned_abs()),
        lag => moment.checked_sub(Duration::from_nanos(lag.unsigned_abs())).unwrap_or(moment),
    }
}

/// Converts a duration from this process's skewed time to machine time, for use in timers.
pub fn to_machine_time(time: Duration) -> Duration {
    skew().map_or(time, |skew| time.div_f64(skew.rate))
}

/// The environment variable that makes `quorate serve` call [`follow_clock_file`] with its value.
/// For tests only.
pub const CLOCK_VARIABLE: &str = "QUORATE_TEST_CLOCK";

/// How often the file is read.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// Skews the clocks of this process as specified in a file, which is polled for changes until the process
/// exits. The file contains `RATE JUMPED_MS`: `0.5 0` halves the speed, and `1 3000` jumps three seconds
/// ahead. A missing or malformed file changes nothing.
pub fn follow_clock_file(path: PathBuf) {
    thread::spawn(move || {
        let mut last = String::new();
        loop {
            let text = fs::read_to_string(&path).unwrap_or_default();
            if text != last
                && let Some((rate, jumped)) = parse(&text)
            {
                set(rate, jumped);
                tracing::warn!(target: super::LOG_TARGET,
                    rate,
                    jumped_ms = jumped.as_millis() as u64,
                    "this member's clock is skewed for a test"
                );
            }
            last = text;
            thread::sleep(READ_INTERVAL);
        }
    });
}

/// The valid clock rates. Zero is excluded, because timers would never fire on a stopped clock.
const RATES: RangeInclusive<f64> = 0.05..=100.0;

fn parse(text: &str) -> Option<(f64, Duration)> {
    let (rate, jumped) = text.trim().split_once(' ')?;
    let rate: f64 = rate.parse().ok()?;
    let jumped = Duration::from_millis(jumped.parse().ok()?);
    RATES.contains(&rate).then_some((rate, jumped))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_clock_lags_and_a_jump_moves_it_forward() {
        let since = Instant::now();
        let skew = Skew { rate: 0.5, jumped: Duration::ZERO, lead: 0, since, latest: Duration::ZERO };
        let second = Duration::from_secs(1);
        assert_eq!(skew.lead_at(since + second), -500_000_000);
        let jumped = Skew { lead: 3_000_000_000, rate: 1.0, ..skew };
        assert_eq!(jumped.lead_at(since + second), 3_000_000_000);
    }

    #[test]
    fn a_clock_file_is_parsed_into_a_rate_and_a_jump() {
        assert_eq!(parse("0.5 0\n"), Some((0.5, Duration::ZERO)));
        assert_eq!(parse("1 3000"), Some((1.0, Duration::from_secs(3))));
        for bad in ["", "1", "-1 0", "0 0", "NaN 0", "1 -3", "fast 0"] {
            assert_eq!(parse(bad), None, "{bad:?}");
        }
    }
}
