//! Gets a command into the log, and waits until it is applied.
//!
//! The leader runs the `checks`, also those of `memory`, and proposes the command to Raft. A follower sends it to the
//! leader (`forward`). The task in `times` also proposes a command every few seconds, which records the time.

mod checks;
mod forward;
mod memory;
mod times;

use std::{sync::Arc, time::Duration};

use openraft::{
    errors::{ClientWriteError, ForwardReason},
    raft::ClientWriteResponse,
};
use quorate_raft::{
    codec::log_id,
    health::Health,
    members::Members,
    peer_clients::PeerClients,
    peers::Peers,
    space::DiskSpace,
    state_machine::Applier,
    types::{Proposal, Raft, Responder, Response, Retained, TypeConfig},
};
use quorate_store::state::{Applied, Command, Operation, Outcome, StateReader};
use quorate_telemetry::{debug, stages::Stage};
use quorate_types::{Error, LeaseId, Revision, mutant::Mutant};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use self::memory::responses::{Reserved, Unstored};
use crate::{
    admission::Admission,
    base::Base,
    call::Call,
    deadlines::{Deadlines, PENDING_POLL, unapplied::Tracked},
    handles::Handles,
    leader::{Leader, LeaderTracker},
    lifecycle::Tasks,
};

/// The timeout for committing a compaction that the member has decided on by itself.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Raft's answer to a proposal.
type Written = Result<ClientWriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;

/// Proposes commands, here or at the leader.
pub struct Writes {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    raft: Raft<Applier>,
    state: StateReader,
    members: Arc<Members>,
    health: Arc<Health>,
    peers: Arc<Peers>,
    space: Arc<DiskSpace>,
    peer_clients: Arc<PeerClients>,
    admission: Arc<Admission>,
    deadlines: Arc<Deadlines>,
    unstored: Unstored,
}

impl Writes {
    /// Builds the part, and adds its task.
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        leadership: &Arc<LeaderTracker>,
        tasks: &mut Tasks,
    ) -> Arc<Writes> {
        let writes = Arc::new(Writes {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            raft: raft.clone(),
            state: handles.state.clone(),
            members: handles.members.clone(),
            health: handles.health.clone(),
            peers: handles.peers.clone(),
            space: handles.space.clone(),
            peer_clients: handles.peer_clients.clone(),
            admission: handles.admission.clone(),
            deadlines: handles.deadlines.clone(),
            unstored: Unstored::default(),
        });
        tasks.add("recorded times", times::record_periodically(writes.clone()));
        writes
    }
}

/// Why an attempt to propose failed.
pub enum Attempt {
    /// Nothing was appended to the log, so another attempt is safe.
    NotAppended(Error),
    /// The error is returned to the caller without a retry. The command may have been appended.
    Final(Error),
}

impl From<Attempt> for Error {
    fn from(attempt: Attempt) -> Error {
        match attempt {
            Attempt::NotAppended(error) | Attempt::Final(error) => error,
        }
    }
}

/// What a proposal holds until Raft is done with it, even if its caller stops waiting. The fields are released from top
/// to bottom, which is the reverse of the order in which they are taken.
struct Held {
    /// Tells the renewals and expiries of leases that the command is not applied yet.
    tracked: Option<Tracked>,
    /// The memory for the response that a session will store.
    response: Option<Reserved>,
    /// The permit of a slow write or of a compaction.
    slow_permit: Option<Retained>,
    /// The permit with which the call was admitted.
    write_permit: Option<Retained>,
}

impl Held {
    /// Returns a second handle to the permits. They are released when both handles are gone.
    fn permits(&self) -> Option<Retained> {
        let permits = Held {
            tracked: None,
            response: None,
            slow_permit: self.slow_permit.clone(),
            write_permit: self.write_permit.clone(),
        };
        permits.into_retained()
    }

    /// Converts this for Raft's responder. A plain write holds only its permit, and needs no allocation.
    fn into_retained(self) -> Option<Retained> {
        if self.tracked.is_none() && self.response.is_none() && self.slow_permit.is_none() {
            return self.write_permit;
        }
        Some(Arc::new(self))
    }
}

impl Writes {
    /// Proposes a command at the leader, wherever it is. Waits for a new leader if there is none.
    pub async fn propose(&self, command: Command, call: &Call) -> Result<Applied, Error> {
        self.propose_encoded(&Proposal::new(command)?, call).await
    }

    /// Proposes a command at the leader. Tries again only while the command is certainly in no log.
    pub async fn propose_encoded(&self, proposal: &Proposal, call: &Call) -> Result<Applied, Error> {
        self.check_size(proposal)?;

        let mut search = self.leadership.search_leader(call)?;
        loop {
            call.check_time("the write to be proposed")?;
            let attempt = match self.leadership.leader() {
                Leader::Me => self.propose_here(proposal.clone(), call).await,
                // Boxed so that forwarding does not inflate the future of writes on the leader.
                Leader::Other(id, peer) => Box::pin(self.forward(id, &peer, proposal, call)).await,
                Leader::Unknown => Err(Attempt::NotAppended(Error::NoLeader)),
            };

            match attempt {
                Ok(applied) => return Ok(applied),
                Err(Attempt::Final(error)) => return Err(error),
                Err(Attempt::NotAppended(error)) => Box::pin(search.retry(error)).await?,
            }
        }
    }

    /// Proposes an internal command if this member is the leader.
    pub async fn propose_internal(&self, command: Command, call: &Call) -> Result<Applied, Attempt> {
        let proposal = Proposal::new(command).map_err(|error| Attempt::Final(error.into()))?;
        self.propose_here(proposal, call).await
    }

    /// Proposes a command if this member is the leader.
    pub async fn propose_here(&self, mut proposal: Proposal, call: &Call) -> Result<Applied, Attempt> {
        let mut held =
            Held { tracked: None, response: None, slow_permit: None, write_permit: call.permit.clone() };
        let op = &proposal.command().op;

        // A session stores each response for retries, so a member with little memory estimates its size. That comes before
        // the permit of a slow write, which other writes need while the estimate waits to read values. The rare steps are
        // boxed, so that they do not inflate the future of every write.
        let mut response_bytes = None;
        if self.limits_response(&proposal) {
            let estimating = Box::pin(self.estimate_response(&proposal, call));
            response_bytes = Some(estimating.await.map_err(Attempt::Final)?);
        }

        // Slow writes and compactions wait for a permit of their own, so that they cannot pile up in the log.
        let is_expensive = self.state.is_expensive(op);
        if is_expensive || self.state.may_read_slowly(op) {
            let permit = Box::pin(self.admission.slow_write(call)).await.map_err(Attempt::Final)?;
            held.slow_permit = Some(Arc::new(permit));
        } else if matches!(op, Operation::Compact(_)) {
            let permit = Box::pin(self.admission.compaction(call)).await.map_err(Attempt::Final)?;
            held.slow_permit = Some(Arc::new(permit));
        }

        // Refuse a command that is too much work before it reaches the log, and estimate the size of its tombstones.
        // This check is slow too, so it runs under the permit.
        let (mut tombstone_bytes, mut refusal) = (0, None);
        if is_expensive {
            let cost =
                Box::pin(self.check_work(&proposal, held.permits(), call)).await.map_err(Attempt::Final)?;
            call.check_time("the write to be checked").map_err(Attempt::Final)?;

            // Copies of stored values must fit into the smallest voter's memory. In a session, the write may be a retry of
            // one that was applied, so a substitute that changes nothing goes into the log to fetch the stored response.
            match self.check_copies(&cost) {
                Ok(()) => tombstone_bytes = cost.tombstone_bytes,
                Err(error) if proposal.command().session.is_none() => return Err(Attempt::Final(error)),
                Err(error) => {
                    proposal = checks::substitute(proposal.command()).map_err(Attempt::Final)?;
                    refusal = Some(Box::new(error));
                    response_bytes = response_bytes.and(Some(0));
                }
            }
        }

        if let Some(bytes) = response_bytes {
            held.response = self.reserve_response(&proposal, bytes).map_err(Attempt::Final)?;
        }

        // A revocation, a change of permissions or a put on a lease can race with a lease's renewal or expiry. Track
        // such a command until it is applied, and let an expiry that has already begun finish first.
        held.tracked = self.deadlines.unapplied.track(&proposal.command().op);
        if let Some(tracked) = &held.tracked {
            Box::pin(self.await_expiries(tracked, call)).await.map_err(Attempt::Final)?;
        }

        // Reserve disk space after those waits, so that a queued write does not keep it from others.
        let space = self.accept(&proposal, tombstone_bytes).map_err(Attempt::Final)?;
        let revoked = if let Operation::Revoke(lease) = proposal.command().op { Some(lease) } else { None };

        // Once Raft has the proposal, it may be committed even if this call fails.
        debug!(request_id = %call.request_id, "proposing");
        let began = Instant::now();
        let span = self.base.tracer.child("propose");
        let proposal = proposal.traced(span.context());
        let (responder, result) = Responder::new(held.into_retained(), space);
        self.submit(proposal, responder, call).await?;

        let Response::Applied(applied) = self.await_result(result, call).await?.data else {
            return Err(Attempt::Final(Error::Protocol("a command returned no result".into())));
        };
        self.base.stages.record(Stage::Propose, began.elapsed());

        // Any other outcome of a substitute is the stored response to an earlier attempt, or concerns the session.
        if let Some(refusal) = refusal.filter(|_| applied.outcome == Outcome::Marker) {
            return Err(Attempt::Final(*refusal));
        }

        // The keys of a large lease are deleted in steps. Its revocation is answered only after the last one.
        if let Some(lease) = revoked {
            let ended = call.outcome("the lease's keys to be deleted", self.lease_ended(lease));
            Box::pin(ended).await.map_err(Attempt::Final)?;
        }
        Ok(applied)
    }

    /// Proposes a small internal command if this member is the leader. Returns the entry's term as soon as it is
    /// committed, even if a large command before it is still being applied.
    pub async fn commit_internal(&self, command: Command, call: &Call) -> Result<u64, Attempt> {
        let proposal = Proposal::new(command).map_err(|error| Attempt::Final(error.into()))?;
        let space = self.accept(&proposal, 0).map_err(Attempt::NotAppended)?;
        let (mut responder, result) = Responder::new(None, space);
        let committed = responder.committed();

        self.submit(proposal, responder, call).await?;
        tokio::select! {
            biased;
            Ok(at) = committed, if !Mutant::RenewalAwaitsApply.is_on() => Ok(log_id(at).term),
            written = self.await_result(result, call) => Ok(log_id(written?.log_id).term),
        }
    }

    async fn submit(
        &self,
        proposal: Proposal,
        responder: Responder<Written>,
        call: &Call,
    ) -> Result<(), Attempt> {
        // openraft refuses a write unless a quorum has answered recently. A distant quorum, or that of a new leader, may
        // not have, so wait for its answer.
        if self.leadership.is_far_from_quorum() {
            Box::pin(self.leadership.await_recent_quorum(call)).await;
        } else if self.leadership.awaits_first_quorum() {
            Box::pin(self.leadership.first_quorum(self.base.config.heartbeat.min(call.left() / 2))).await;
        }

        let sent =
            call.within("Raft to accept the write", self.raft.client_write_ff(proposal, Some(responder)));
        sent.await.map_err(Attempt::Final)?.map_err(unknown)
    }

    /// Waits until a proposal is applied. A member that is stuck gives up, so that the client can ask another one.
    async fn await_result(
        &self,
        result: oneshot::Receiver<Written>,
        call: &Call,
    ) -> Result<ClientWriteResponse<TypeConfig>, Attempt> {
        let waited = call.outcome("the write to be committed", self.health.unless_stuck(result)).await;
        match waited.map_err(Attempt::Final)? {
            Some(Ok(written)) => written.map_err(refused),
            Some(Err(_)) => Err(unknown("Raft has stopped")),
            None => Err(unknown(self.leadership.sick_error())),
        }
    }

    /// Waits while a lease is ending. Whichever member leads deletes its keys in steps.
    pub async fn lease_ended(&self, lease: LeaseId) {
        while self.state.is_ending(lease) && !Mutant::RevocationAnsweredEarly.is_on() {
            sleep(PENDING_POLL).await;
        }
    }

    /// Holds a proposal back while it races with an expiry. Its puts then find their leases either gone, or safe.
    pub async fn await_expiries(&self, proposal: &Tracked, call: &Call) -> Result<(), Error> {
        while self.deadlines.races_with_expiry(proposal) {
            call.within("the log to expire the lease", sleep(PENDING_POLL)).await?;
        }
        Ok(())
    }

    /// Compacts the history up to `revision`, if this member is the leader.
    pub async fn propose_compaction(&self, revision: Revision) -> Result<(), Error> {
        let call = self.base.begin_internal(COMPACTION_TIMEOUT);
        match self.propose_internal(call.command(Operation::Compact(revision)), &call).await?.outcome {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}

fn unknown(why: impl ToString) -> Attempt {
    Attempt::Final(Error::UnknownOutcome(why.to_string()))
}

/// Classifies a write error from openraft. `ForwardToLeader` means that nothing was appended.
/// `LogEntryDiscarded` means that the entry was appended, and another leader may still commit it. openraft's
/// own helper treats both as `ForwardToLeader`.
pub fn refused(error: ClientWriteError<TypeConfig>) -> Attempt {
    match error {
        ClientWriteError::ForwardToLeader(forward) => Attempt::NotAppended(match forward.reason {
            ForwardReason::LeaseExpired => Error::NoQuorum,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => Error::NoLeader,
        }),
        other => Attempt::Final(Error::UnknownOutcome(other.to_string())),
    }
}
