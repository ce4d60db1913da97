//! A machine's monotonic time and wall-clock time.

use std::{
    ops::{Add, Sub},
    time::Duration,
};

use quorate_platform::{time_awake, time_since_1970, time_since_boot};

use super::skew::process_time;

/// A point in time on one machine's clock. Moments from different machines cannot be compared.
///
/// It counts nanoseconds in 64 bits, because the leader keeps several moments for each lease. Arithmetic saturates at the
/// clock's origin, and 584 years after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

impl Moment {
    /// Creates a moment from the time elapsed since the clock's origin.
    pub fn from_origin(since: Duration) -> Moment {
        Moment(nanos(since))
    }

    /// The time elapsed since `earlier`. Zero if `earlier` is in the future.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    fn add(self, later: Duration) -> Moment {
        Moment(self.0.saturating_add(nanos(later)))
    }
}

impl Sub<Duration> for Moment {
    type Output = Moment;

    fn sub(self, earlier: Duration) -> Moment {
        Moment(self.0.saturating_sub(nanos(earlier)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A source of monotonic time and wall-clock time.
pub trait Clock: Send + Sync + 'static {
    /// The current time. It includes the time during which the machine was suspended.
    fn now(&self) -> Moment;

    /// The total time during which the machine was suspended. Timers and openraft's clock stop during a
    /// suspension, so a leader must not trust its lease after this value has increased.
    fn suspended(&self) -> Duration;

    /// The wall-clock time since the Unix epoch. It can jump in either direction. The default implementation
    /// treats the clock's origin as the epoch.
    fn since_1970(&self) -> Duration {
        self.now().since(Moment::from_origin(Duration::ZERO))
    }
}

/// The machine's clock: `CLOCK_BOOTTIME` on Linux, and `CLOCK_MONOTONIC_RAW` on macOS.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        Moment::from_origin(process_time(time_since_boot))
    }

    fn suspended(&self) -> Duration {
        // Read the time awake first: if time passes between the two calls, the difference is too large, never
        // too small.
        let awake = time_awake();
        time_since_boot().saturating_sub(awake)
    }

    fn since_1970(&self) -> Duration {
        time_since_1970()
    }
}
