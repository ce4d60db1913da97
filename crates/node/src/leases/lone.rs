//! Lets leases run out across the runs of a *lone store*: an embedded member that has no addresses and no peers. The
//! holders of its leases end with its program, so the time for which it is closed counts too.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use quorate_common::env::{Moment, blocking};
use quorate_store::state::LeaseProgress;
use quorate_telemetry::debug;
use tokio::time::{Instant, sleep};

use super::{Leases, clock_file::ClockFile};

/// How often a start or a shutdown checks whether the log has caught up with the leases.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Leases {
    pub fn is_lone_store(&self) -> bool {
        self.clock_file.is_some()
            && !self.has_clients.load(Relaxed)
            && self.leadership.membership().nodes().count() == 1
    }

    pub(super) fn lone_clock_file(&self) -> Option<ClockFile> {
        self.clock_file.as_ref().filter(|_| self.is_lone_store()).cloned()
    }

    /// Keeps the time after this run from counting, because clients outlive the program and wait for it to return.
    pub fn expect_clients(&self) {
        self.has_clients.store(true, Relaxed);
        if let Some(file) = &self.clock_file {
            file.remove();
        }
    }

    /// Waits until the leases that are due have ended, and the log has the countdown of every other lease.
    pub async fn settle(&self, deadline: Instant) {
        self.poll_until(deadline, || self.deadlines.term().is_some()).await;

        let now = self.lease_now();
        self.deadlines.make_all_idle(now);
        self.poll_until(deadline, || self.deadlines.is_settled(now) || !self.may_mark()).await;
    }

    /// Waits until `is_done` returns true, the deadline passes, or this member stops.
    async fn poll_until(&self, deadline: Instant, is_done: impl Fn() -> bool) {
        let stopping = self.base.lifecycle.stopping();
        let is_running = || !self.base.lifecycle.has_failed() && !stopping.is_cancelled();

        while !is_done() && is_running() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells the next run of a lone store when the reading in `progress`, which is committed, was taken.
    pub(super) async fn note_reading(&self, progress: &LeaseProgress, taken_at: Moment) {
        let Some(file) = self.lone_clock_file() else { return };
        let LeaseProgress { term, clock_ms, .. } = *progress;

        if let Ok(Err(error)) = blocking(move || file.write(term, clock_ms, taken_at)).await {
            debug!(%error, "cannot note the reading of the lease clock");
        }
    }
}
