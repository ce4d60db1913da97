//! Keeps a member from answering local reads before its state is as new as it was before the start.

use std::sync::Arc;

use quorate_telemetry::{info, warn};
use quorate_types::{Error, mutant::Mutant};
use tokio::time::sleep;

use super::Reads;
use crate::data_dir::identity_file::IdentityFile;

impl Reads {
    /// Whether this member may answer from its own state without asking the leader.
    ///
    /// The state must be at least as new as anything that the member served before it restarted (hazard H9
    /// in docs/adr/0002-openraft.md). This holds once the log has been replayed or a quorum has
    /// confirmed a position. The second condition is needed because part of the old log may never commit.
    pub fn is_recovered(&self) -> bool {
        let has_replayed = || self.applied.is_recovered() || Mutant::CommittedPositionForgotten.is_on();
        self.base.lifecycle.is_ready() || (has_replayed() && !self.awaits_first_catch_up())
    }

    /// Whether this member is new and has not yet applied a position that a quorum confirmed. Until then, it
    /// lacks keys that clients may have read from the member that it replaces.
    pub fn awaits_first_catch_up(&self) -> bool {
        self.applied.is_new()
            && !self.base.lifecycle.is_ready()
            && self.staleness(&self.state.view()).is_none()
            && !Mutant::ReadBeforeCatchUp.is_on()
    }

    /// Fails while this member [awaits its first catch-up](Reads::awaits_first_catch_up).
    pub fn check_has_caught_up(&self) -> Result<(), Error> {
        if self.awaits_first_catch_up() {
            return Err(Error::NotReady("it is new, and has not caught up with its cluster yet".to_owned()));
        }
        Ok(())
    }

    /// Fails unless this member [has recovered](Reads::is_recovered).
    pub fn check_is_recovered(&self) -> Result<(), Error> {
        if self.is_recovered() {
            return Ok(());
        }

        self.check_has_caught_up()?;
        Err(Error::NotReady(
            "it has restarted, and must first apply its whole log, which needs a quorum if the last entries are not \
             committed. Until then, it serves reads at the level `session` with the minimum revision 0"
                .to_owned(),
        ))
    }

    /// Waits until this member has applied an index that a quorum has confirmed. Returns `None` if it stops first.
    ///
    /// Each new leader is asked too. An earlier one may have had another history, whose index this log never reaches.
    async fn apply_confirmed_index(&self) -> Option<u64> {
        let mut lowest = u64::MAX;
        loop {
            let mut changes = self.leadership.changes();
            let confirmed = self.read_index.by_quorum.join("").await;
            lowest = confirmed.as_ref().map_or(lowest, |id| id.index.min(lowest));
            tokio::select! {
                biased;
                is_applied = self.applied.reaches(lowest) => return is_applied.then_some(lowest),
                () = changes.changed(), if confirmed.is_ok() => {}
                () = sleep(self.base.config.heartbeat), if confirmed.is_err() => {}
            }
        }
    }

    /// Whether this member has joined to vote, and does not count toward every quorum yet.
    fn awaits_vote(&self) -> bool {
        let (id, membership) = (self.base.config.id, self.leadership.membership());
        membership.get_node(&id).is_some_and(|own| !own.is_replica)
            && !membership.get_joint_config().iter().all(|voters| voters.contains(&id))
    }
}

/// Declares this member ready once it has applied a position that a quorum confirmed. A new voter must also have its
/// vote, because a rollout stops the next member as soon as this one is ready.
pub async fn become_ready(reads: Arc<Reads>, identity: Arc<IdentityFile>) {
    let Some(index) = reads.apply_confirmed_index().await else { return };
    if let Err(error) = identity.record(&reads.base.lifecycle, IdentityFile::record_caught_up).await {
        // This is harmless: after the next start, local reads wait for a quorum again.
        warn!(%error, "cannot record that this member has caught up");
    }
    while reads.awaits_vote() {
        sleep(reads.base.config.heartbeat).await;
    }
    reads.base.lifecycle.set_ready();
    info!(index, "member is ready");
}
