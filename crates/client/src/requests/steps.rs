//! The deadline of a request that makes several calls.

use std::time::Duration;

use quorate_types::{CallOptions, Error};
use tokio::time::Instant;

use crate::{
    backend::SharedBackend,
    call::retry::{Kind, TIMEOUT_MAX, has_time_for_another},
};

/// Gives the calls of one request the same deadline, request id and guards.
pub(super) struct Steps {
    options: CallOptions,
    deadline: Instant,
}

impl Steps {
    /// Begins a request now.
    pub fn begin(api: &SharedBackend, mut options: CallOptions) -> Steps {
        let deadline = Instant::now() + api.timeout(options.timeout).min(TIMEOUT_MAX);
        options.request_id.get_or_insert_with(|| api.env().request_id());
        Steps { options, deadline }
    }

    /// The options of the next write. If no time is left, the call fails without being sent.
    pub fn guarded(&self) -> CallOptions {
        CallOptions { timeout: Some(self.left()), ..self.options.clone() }
    }

    /// The options of the next call, without the guards.
    pub fn unguarded(&self) -> CallOptions {
        CallOptions { guards: Vec::new(), ..self.guarded() }
    }

    /// Checks that there is time to repeat the request after `pause`. A write that begins just before the
    /// deadline would turn a certain failure into an unknown outcome.
    ///
    /// # Errors
    /// `Deadline`, which says that nothing was written.
    pub fn check_time(&self, pause: Duration, waiting_for: impl FnOnce() -> String) -> Result<(), Error> {
        match has_time_for_another(Kind::Write, pause, self.left()) {
            true => Ok(()),
            false => Err(Error::deadline(waiting_for())),
        }
    }

    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
