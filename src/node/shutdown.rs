//! Graceful shutdown: closes the watches, hands over leadership, waits for running requests, syncs
//! the disk, and stops.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_client::env::blocking;
use quorate_types::{Error, NodeId};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use super::{
    Inner, Node,
    leadership::Leader,
    members::{has_answered, lagging_error},
};

/// `shutdown_timeout` divided by this value is the time reserved for stopping Raft and syncing the disk.
/// The second half of that time is for the sync alone.
const RESERVED_FRACTION: u32 = 4;
/// The minimum time to wait for a new leader during a handover. The election involves disk syncs, however
/// short the election timeout is.
const HANDOVER_MIN: Duration = Duration::from_secs(1);
/// How often to check whether requests or snapshots are still running.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Node {
    /// Hands leadership over, completes running requests, syncs the disk, and stops. Takes at most
    /// [`Config::shutdown_timeout`](crate::Config::shutdown_timeout).
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C");
    /// node.shutdown().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Stopped`] if Raft or the log did not close cleanly, or the disk was not synced in time.
    /// Acknowledged writes are safe, and the member recovers at its next start.
    pub async fn shutdown(&self) -> Result<(), Error> {
        let (node, timeout) = (&self.inner, self.inner.config.shutdown_timeout);
        let deadline = Instant::now() + timeout;
        let drained_by = deadline - timeout / RESERVED_FRACTION;
        let stopped_by = deadline - timeout / RESERVED_FRACTION / 2;
        node.lifecycle.set_unready();
        node.snapshots.speed_up();
        node.watches.close(Error::ShuttingDown);
        if let Err(error) = node.hand_over(None, drained_by).await {
            info!(%error, "leadership was not handed over");
        }
        node.admission.close();
        while !node.admission.is_idle() && Instant::now() < drained_by {
            sleep(POLL_INTERVAL).await;
        }
        if !node.admission.is_idle() {
            warn!("some requests are still running: their callers will not learn the outcome");
        }
        node.lifecycle.stop();
        node.stop_raft(stopped_by).await?;
        let _ = timeout_at(stopped_by, node.lifecycle.stopped()).await;
        let synced = timeout_at(deadline, node.sync()).await;
        synced
            .map_err(|_| Error::Stopped("the disk was not synced within shutdown_timeout".to_owned()))??;
        // Raft does not wait for a running snapshot, which keeps the state's files open.
        while node.snapshots.is_writing() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        info!("member has stopped");
        Ok(())
    }

    /// Hands leadership to the reachable voter with the longest log, and returns the id of the new leader.
    /// Requests are held up during the transfer. This member keeps its vote and may be elected again.
    ///
    /// ```no_run
    /// # async fn example(node: quorate::Node) -> Result<(), quorate::Error> {
    /// use quorate::Error;
    ///
    /// match node.transfer_leadership().await {
    ///     Ok(leader) => println!("member {leader} is now the leader"),
    ///     Err(Error::NotLeader { .. }) => println!("this member was not the leader"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoQuorum`] if no other voter is reachable, or [`Error::Invalid`] if there is no other voter;
    /// in both cases this member remains the leader. [`Error::NotLeader`] if it was not the leader.
    /// [`Error::NoLeader`] if no leader is known after `election_timeout_max` or one second, whichever is
    /// longer; the members then elect one.
    pub async fn transfer_leadership(&self) -> Result<NodeId, Error> {
        let call = self.inner.begin_internal(self.inner.handover_timeout());
        self.inner.hand_over_to(0, &call).await.map(|handed| handed.id)
    }
}

impl Inner {
    /// Stops Raft, giving up at the deadline. openraft's shutdown runs in its own task: if its future were
    /// dropped halfway, all running calls to openraft would panic.
    async fn stop_raft(&self, deadline: Instant) -> Result<(), Error> {
        let raft = self.raft.clone();
        let stopping = tokio::spawn(async move { raft.shutdown().await.map_err(|error| error.to_string()) });
        match timeout_at(deadline, stopping).await {
            Ok(stopped) => stopped.map_err(|panic| panic.to_string()).flatten().map_err(Error::Stopped),
            Err(_) => {
                warn!("raft did not stop in time: continuing without it");
                Ok(())
            }
        }
    }

    /// How long to wait for a new leader.
    pub fn handover_timeout(&self) -> Duration {
        self.config.election_timeout_max.max(HANDOVER_MIN)
    }

    /// Hands leadership to the voter `to`, or to the best successor, and waits until another member takes
    /// over or the deadline passes. openraft itself has no timeout for this, and refuses requests until there
    /// is a new leader (hazard H7 in ADR 0002).
    pub async fn hand_over(&self, to: Option<NodeId>, deadline: Instant) -> Result<(), Error> {
        let successor = self.successor(to)?;
        info!(successor, "handing leadership over");
        let handed = self.raft.trigger().transfer_leader(successor).await;
        handed.map_err(|error| Error::Stopped(error.to_string()))?;
        let until = deadline.min(Instant::now() + self.handover_timeout());
        let mut changes = self.leadership_changes();
        while Instant::now() < until && !matches!(self.leader(), Leader::Other(..)) {
            changes.next(until).await;
        }
        if !matches!(self.leader(), Leader::Other(..)) {
            warn!(successor, "no other member took over as leader in time");
        }
        Ok(())
    }

    /// Chooses the next leader: `to` if given, provided that it has caught up, or else the voter with the
    /// longest log. The successor must have answered within an election timeout. Prefers members with enough
    /// disk space. Fails if this member is not the leader.
    fn successor(&self, to: Option<NodeId>) -> Result<NodeId, Error> {
        self.check_is_leader()?;
        let metrics = self.raft.metrics().borrow_watched().clone();
        let mut voters: Vec<NodeId> = metrics.membership_config.membership().voter_ids().collect();
        if let Some(to) = to {
            voters.retain(|id| *id == to);
            if voters.is_empty() {
                return Err(Error::Invalid(format!("member {to} is not a voter and cannot be leader")));
            }
            // Raft refuses all requests until a new leader is elected, and a lagging candidate would lose the
            // election.
            if !self.is_caught_up(&metrics, to, self.config.election_timeout_max) {
                return Err(lagging_error(to));
            }
        }
        let is_reachable = |id: &NodeId| has_answered(&metrics, *id, self.config.election_timeout_max);
        let others = metrics.replication.iter().flatten();
        let others = others.filter(|(id, _)| **id != metrics.id && voters.contains(id) && is_reachable(id));
        let has_space = |id: &NodeId| !self.followers.is_low(*id);
        match others.max_by_key(|(id, matched)| (has_space(id), matched.as_ref().map(|at| at.index()))) {
            Some((id, _)) => Ok(*id),
            None if to.is_none() && voters.len() < 2 => {
                Err(Error::Invalid("there is no other voter to take over".to_owned()))
            }
            None => Err(Error::NoQuorum),
        }
    }

    /// Flushes the state, and syncs and closes the log. A failed flush is harmless, because the
    /// state can be rebuilt from the log.
    async fn sync(&self) -> Result<(), Error> {
        let (log, state) = (self.log.clone(), self.state.clone());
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
