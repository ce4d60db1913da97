//! Graceful shutdown: ends the program's locks, closes the watches, hands over leadership, waits for running requests, syncs
//! the disk, and stops.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_common::env::blocking;
use quorate_telemetry::{info, warn};
use quorate_types::Error;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{Inner, Node};

/// The last `1 / RESERVED_FRACTION` of `shutdown_timeout` is reserved for stopping Raft and syncing the disk.
/// The shutdown stops waiting for Raft halfway through that period.
const RESERVED_FRACTION: u32 = 4;
/// The first `1 / HOLDERS_FRACTION` of `shutdown_timeout` is for the program to release its locks.
const HOLDERS_FRACTION: u32 = 4;
/// How often to check whether requests or snapshots are still running.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long to wait for the audit log, whose disk may be full.
const AUDIT_FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

impl Node {
    /// Hands leadership over, completes running writes, syncs the disk, and stops.
    pub fn shutdown(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let node = &self.inner;
            let timeout = node.base.config.shutdown_timeout;
            let deadline = Instant::now() + timeout;
            let drained_by = deadline - timeout / RESERVED_FRACTION;
            let stopped_by = deadline - timeout / RESERVED_FRACTION / 2;

            // Report not ready first, so that new clients go elsewhere during the other steps. A running snapshot can
            // use that time to finish.
            node.base.lifecycle.set_unready();
            node.snapshots.pacing().speed_up();

            // End the program's locks while the member still writes, because releasing a lock is a write. A lone
            // store also needs writes to record its leases for the next run.
            node.dismiss_holders().await;
            if node.leases.is_lone_store() && node.state.lease_count() > 0 {
                node.leases.settle(deadline - timeout / 2).await;
            }

            // Close the watches only now, because the holders of locks watch their keys.
            node.watches.close(Error::ShuttingDown);

            // Transfer leadership while requests are still admitted, because the other members forward theirs to a leader.
            if let Err(error) = node.leadership.hand_over(None, drained_by).await {
                info!(%error, "leadership was not handed over");
            }

            // Refuse new requests, or the running ones would never drain.
            node.close(Error::ShuttingDown);

            // Drain while Raft still runs, so that the callers learn their outcomes.
            node.drain(drained_by).await;

            // Cancel the tasks first, because they call Raft, but wait for them only once Raft has stopped.
            // A snapshot is cancelled even if Raft fails to stop.
            node.base.lifecycle.stop();
            let stopped = node.stop_raft(stopped_by).await;
            node.snapshots.pacing().cancel();
            stopped?;
            let _ = timeout_at(stopped_by, node.base.lifecycle.stopped()).await;

            // Sync last, when nothing writes any more.
            let Ok(synced) = timeout_at(deadline, node.sync()).await else {
                return Err(Error::Stopped("the disk was not synced within shutdown_timeout".to_owned()));
            };
            synced?;

            // A cancelled snapshot keeps the state's files open until its next write fails.
            while node.snapshots.is_writing() && Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
            }

            info!("member has stopped");
            Ok(())
        })
    }

    /// Makes the member fail if the current runtime ends before the member is shut down.
    pub fn fail_with_runtime(&self) {
        self.inner.base.lifecycle.fail_with_runtime();
    }

    /// Refuses all further requests at once, without a handover or a sync. For a member whose runtime is about to
    /// end.
    pub fn abandon(&self) {
        self.inner.base.lifecycle.set_unready();
        self.inner.close(Error::ShuttingDown);
        self.inner.base.lifecycle.stop();
    }
}

impl Inner {
    /// Ends the work under the program's locks and elections, and waits for the holders to release them.
    pub(crate) async fn dismiss_holders(&self) {
        // A member that has failed can revoke nothing.
        let timeout = if self.base.lifecycle.end().check().is_err() {
            Duration::ZERO
        } else {
            self.base.config.shutdown_timeout
        };

        let leases = self.program.holders.dismiss(Instant::now() + timeout / HOLDERS_FRACTION).await;
        if leases == 0 || timeout.is_zero() {
            return;
        }

        // The count includes the leases that the program has dropped, and whose revocation is still pending.
        if self.leadership.is_cut_off() {
            warn!(
                leases,
                "this member cannot reach a quorum, so its program's locks and leases are left to expire"
            );
        } else {
            warn!(
                leases,
                "the program still has locks or leases, which are left to expire: drop them when they are lost"
            );
        }
    }

    /// Waits for the running requests, and then settles what they leave behind. Gives up at `deadline`.
    async fn drain(&self, deadline: Instant) {
        while !self.admission.is_idle() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        if !self.admission.is_idle() {
            warn!("some requests are still running: their callers will not learn the outcome");
        }

        // Requests add claims on locks and lines to the audit log, so both are dealt with after the requests.
        self.lock_calls.withdraw_all_calls(deadline).await;
        self.flush_audit_log(deadline).await;

        // Keep acknowledging entries until the read lease has ended, or the leader's writes would stall.
        self.reads.outlast_grant(deadline).await;
    }

    async fn flush_audit_log(&self, deadline: Instant) {
        let Some(log) = self.audit_log.clone() else { return };
        let limit = deadline.saturating_duration_since(Instant::now()).min(AUDIT_FLUSH_TIME_MAX);

        let is_flushed = blocking(move || log.flush_within(limit)).await.unwrap_or(false);
        if !is_flushed {
            warn!("the audit log may lack its last lines");
        }
    }

    /// Stops Raft, giving up at the deadline. openraft's shutdown runs in its own task: if its future were
    /// dropped halfway, all running calls to openraft would panic.
    async fn stop_raft(&self, deadline: Instant) -> Result<(), Error> {
        let raft = self.raft.clone();
        let stopping = tokio::spawn(async move { raft.shutdown().await.map_err(|error| error.to_string()) });

        match timeout_at(deadline, stopping).await {
            Ok(stopped) => stopped.map_err(|panic| panic.to_string()).flatten().map_err(Error::Stopped),
            Err(_) => {
                warn!("raft did not stop in time: continuing the shutdown");
                Ok(())
            }
        }
    }

    /// Flushes the state, and syncs and closes the log. A failed flush is harmless, because the
    /// state can be rebuilt from the log.
    async fn sync(&self) -> Result<(), Error> {
        let log = self.log.clone();
        let state = self.state.clone();
        let synced = blocking(move || {
            if let Err(error) = state.flush() {
                warn!(%error, "cannot flush the state");
            }
            log.close()
        });

        let synced = synced.await.map_err(|panic| Error::Stopped(panic.to_string()))?;
        synced.map_err(|error| Error::Stopped(format!("cannot close the log: {error}")))
    }
}
