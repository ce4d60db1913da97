//! A machine's monotonic time and wall-clock time.

use std::{ops::Add, time::Duration};

use rustix::time::{ClockId, clock_gettime};

use super::skew::process_time;

/// A point in time on one machine's clock. Moments from different machines cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(Duration);

impl Moment {
    /// Creates a moment from the time elapsed since the clock's origin.
    pub fn from_origin(since: Duration) -> Moment {
        Moment(since)
    }

    /// The time elapsed since `earlier`. Zero if `earlier` is in the future.
    pub fn since(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    fn add(self, later: Duration) -> Moment {
        Moment(self.0 + later)
    }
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

/// The machine's clock: `CLOCK_BOOTTIME`. Its offset from `CLOCK_MONOTONIC` is the time spent suspended.
pub struct SystemClock;

impl SystemClock {
    fn read(id: ClockId) -> Duration {
        let time = clock_gettime(id);
        Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        Moment(process_time(|| SystemClock::read(ClockId::Boottime)))
    }

    fn suspended(&self) -> Duration {
        // Read the monotonic clock first: if time passes between the two calls, the difference is too large,
        // never too small.
        let monotonic = SystemClock::read(ClockId::Monotonic);
        SystemClock::read(ClockId::Boottime).saturating_sub(monotonic)
    }

    fn since_1970(&self) -> Duration {
        SystemClock::read(ClockId::Realtime)
    }
}
