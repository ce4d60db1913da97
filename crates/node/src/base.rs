//! What all parts of a member share: its settings, its clock, its lifecycle and its measurements.

use std::{sync::Arc, time::Duration};

use quorate_common::env::Env;
use quorate_config::Config;
use quorate_store::state::ReadError;
use quorate_telemetry::{measures::Measures, stages::Stages, trace::Tracer};
use quorate_types::{CallOptions, ClusterId, Error};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::{
    call::{Call, Origin, Patience},
    lifecycle::{Failure, Lifecycle},
};

/// An idle member does all its periodic work at this interval, in one wake-up.
pub const IDLE_TICK: Duration = Duration::from_secs(1);

pub struct Base {
    pub config: Config,
    pub env: Env,
    pub cluster_id: ClusterId,
    pub lifecycle: Lifecycle,
    pub stages: Arc<Stages>,
    pub measures: Measures,
    pub tracer: Tracer,
    pub first_tick: Instant,
}

impl Base {
    pub fn begin(&self, options: CallOptions, origin: Origin) -> Call {
        Call::begin(options, origin, Patience::of(origin), &self.config, &self.env)
    }

    /// Begins a call that the member makes by itself.
    pub fn begin_internal(&self, timeout: Duration) -> Call {
        self.begin(CallOptions { timeout: Some(timeout), ..CallOptions::default() }, Origin::Program)
    }

    /// Converts a read error. If the state is damaged, the member fails.
    pub fn unreadable(&self, error: ReadError) -> Error {
        if let ReadError::Broken(corruption) = &error {
            self.lifecycle.fail_with(Failure::of(corruption));
        }
        error.into()
    }

    /// Returns the next multiple of `interval` since the start. Periodic tasks wake up together at these times, because
    /// waking a thread costs more than most of them do.
    pub fn next_tick(&self, interval: Duration) -> Instant {
        let now = Instant::now();
        now + interval
            - Duration::from_nanos(((now - self.first_tick).as_nanos() % interval.as_nanos()) as u64)
    }

    /// Waits until the [next tick](Base::next_tick), which is at most `interval` away.
    pub fn tick(&self, interval: Duration) -> Sleep {
        sleep_until(self.next_tick(interval))
    }
}

/// Whether a wall-clock time can be true. A machine without a battery boots with a time from long before 2026, the year of
/// the first release.
pub fn is_clock_set(since_1970: Duration) -> bool {
    const START_OF_2026: Duration = Duration::from_secs(1_767_225_600);
    since_1970 >= START_OF_2026
}
