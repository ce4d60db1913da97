//! The write path: validation, admission, and proposal on the leader. A follower forwards a write at most one
//! hop.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use openraft::{
    errors::{ClientWriteError, ForwardReason},
    raft::ClientWriteResponse,
};
use quorate_audit::Line;
use quorate_common::env::blocking;
use quorate_raft::{
    codec::{caller_bytes, log_id},
    health::Health,
    members::Members,
    peer_clients::PeerClients,
    peers::Peers,
    space::{DiskSpace, InFlight, Purpose},
    state_machine::Applier,
    types::{Peer, Proposal, Raft, Responder, Response, Retained, TypeConfig},
    wire::ProposeRequest,
};
use quorate_store::state::{self, Applied, Command, Forecast, Need, Operation, Outcome, StateReader};
use quorate_telemetry::{
    debug,
    stages::Stage,
    trace::{self, Kind},
};
use quorate_types::{
    CallOptions, Error, Header, LeaseId, Limit, NodeId, Revision, WriteAnswer, WriteEvidence, mutant::Mutant,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    Node, Origin,
    admission::{Admission, Permit},
    base::Base,
    call::Call,
    exactly_once::needs_session,
    leader::{Leader, Leadership},
    leases::{PENDING_POLL, deadlines::Deadlines, unapplied::Tracked},
    room::Room,
};

/// The tombstones of a delete need no free space up to this size, so that a full disk can be cleaned up. They
/// fit into the reserve.
const UNCOUNTED_TOMBSTONE_BYTES: usize = 10 << 20;

/// The ends of a command's ranges do not count as part of the request up to this size.
const UNCOUNTED_END_BYTES: usize = 2 << 20;

/// A forwarded write up to this size takes a leader no time, unless it is expensive.
const SMALL_WRITE_BYTES: usize = 16 << 10;

/// The timeout for committing a compaction that the member has decided on by itself.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Raft's answer to a proposal.
type Written = Result<ClientWriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;

/// Proposes commands, here or at the leader.
pub struct Writes {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub room: Arc<Room>,
    pub raft: Raft<Applier>,
    pub state: StateReader,
    pub members: Arc<Members>,
    pub health: Arc<Health>,
    pub peers: Arc<Peers>,
    pub space: Arc<DiskSpace>,
    pub peer_clients: Arc<PeerClients>,
    pub admission: Arc<Admission>,
    pub deadlines: Arc<Deadlines>,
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

/// Builds a closure for [`Node::write`] that extracts the result of an operation of this kind.
macro_rules! result_of {
    ($kind:ident) => {
        |outcome| match outcome {
            Outcome::$kind(result) => Some(result),
            _ => None,
        }
    };
}
pub(super) use result_of;

impl Node {
    /// Applies an operation to the replicated state. `result` extracts the result from the outcome.
    /// A refusal by the state machine is an error.
    pub(super) async fn write<T>(
        &self,
        op: Operation,
        mut options: CallOptions,
        result: impl FnOnce(Outcome) -> Option<T>,
    ) -> Result<WriteAnswer<T>, Error> {
        let node = &self.inner;
        let (session, guards) = (options.session, mem::take(&mut options.guards));
        let mut call = self.enter(options).await?;
        let command =
            Command { request_id: call.request_id.clone(), session, guards, caller: self.caller.clone(), op };
        state::validate_command(&command, self.limits())?;
        call.permit = Some(node.admission.write(&call)?);
        let mut line = self.audited.as_ref().and_then(|audited| audited.command(&command));
        if let Some(line) = &mut line {
            Box::pin(self.foresee_effect(line, &command, &call)).await?;
        }
        let began = Instant::now();
        let pending = node.base.measures.begin_proposal();
        let proposed = match needs_session(&command, &call) {
            // Boxed so that it does not inflate the future of every client's write.
            true => Box::pin(self.propose_once(command, &call)).await,
            false => node.writes.propose(command, &call).await,
        };
        pending.end(&proposed);
        if let Some(mut line) = line {
            line.applied(&proposed);
        }
        let Applied { outcome, revision, log_index, log_term, deduplicated } = proposed?;
        node.reads.applied.acknowledged.fetch_max(revision, Relaxed);
        if matches!(call.origin, Origin::EtcdClient(_))
            && !node.reads.applied.has(log_index)
            && !node.leadership.health.is_sick()
        {
            // The write is committed, so it is acknowledged even if this wait times out.
            let _ =
                Box::pin(node.leadership.health.unless_stuck(node.reads.applied.wait_for(log_index, &call)))
                    .await;
        }
        node.base.stages.record(Stage::Write, began.elapsed());
        if let Outcome::Refused(refusal) = outcome {
            return Err(refusal.into());
        }
        let result = result(outcome).ok_or_else(|| match deduplicated {
            true => Error::Invalid(
                "this session already used this seq for a different kind of request".to_owned(),
            ),
            false => Error::Protocol("the state machine returned the result of another request".to_owned()),
        })?;
        // The header reports the write's revision and index. This member's own state may be behind or ahead
        // of them.
        let own = node.header(call.request_id, &node.state.view());
        let header = Header { revision, applied_index: log_index, ..own };
        Ok(WriteAnswer { header, result, write: WriteEvidence { log_index, log_term, deduplicated } })
    }

    /// Tells the audit log whether a command can change anything. A forbidden command is proposed all the same, because
    /// it may be a retry that must get its stored answer.
    async fn foresee_effect(&self, line: &mut Line, command: &Command, call: &Call) -> Result<(), Error> {
        let may_change = || {
            let has_no_keys = matches!(command.op, Operation::Revoke(lease) if self.inner.state.lease_key_count(lease) == 0);
            !has_no_keys && self.check(Need::Run(command)).is_ok()
        };
        if may_change() {
            return Ok(());
        }
        line.set_may_change(false);
        let caught_up = self.inner.reads.catch_up_with_leader(call).await;
        match caught_up {
            Ok(()) => line.set_may_change(may_change()),
            Err(_) => line.ended(&caught_up),
        }
        caught_up
    }
}

impl Writes {
    /// Proposes a command at the leader, wherever it is. Waits for a new leader if there is none.
    pub async fn propose(&self, command: Command, call: &Call) -> Result<Applied, Error> {
        self.propose_encoded(&Proposal::new(command)?, call).await
    }

    pub async fn propose_encoded(&self, proposal: &Proposal, call: &Call) -> Result<Applied, Error> {
        self.check_size(proposal)?;
        let mut search = self.leadership.search_leader(call);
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

    /// Refuses a command above `limits.request_bytes_max`. The log stores a single key or a prefix as a range, whose
    /// end repeats it. Those ends do not count, or a long key could be put but not deleted. Nor does the caller,
    /// which the client has not sent.
    fn check_size(&self, proposal: &Proposal) -> Result<(), Error> {
        let (bytes, bytes_max) = (proposal.size(), self.base.config.limits.request_bytes_max);
        if bytes <= bytes_max {
            return Ok(());
        }
        let bytes = bytes - caller_bytes(&proposal.command().caller);
        if bytes <= bytes_max + proposal.command().op.end_bytes().min(UNCOUNTED_END_BYTES) {
            return Ok(());
        }
        Err(Error::too_large(Limit::RequestBytes, bytes_max, bytes))
    }

    /// Proposes an internal command if this member is the leader.
    pub async fn propose_internal(&self, command: Command, call: &Call) -> Result<Applied, Attempt> {
        let proposal = Proposal::new(command).map_err(|error| Attempt::Final(error.into()))?;
        self.propose_here(proposal, call).await
    }

    /// Proposes a command if this member is the leader.
    pub async fn propose_here(&self, proposal: Proposal, call: &Call) -> Result<Applied, Attempt> {
        let mut held = call.permit.as_ref().map(Permit::held);
        let op = &proposal.command().op;
        let (is_expensive, mut tombstone_bytes) = (self.state.is_expensive(op), 0);
        if is_expensive || self.state.may_read_slowly(op) {
            // The rare steps are boxed, so that they do not inflate the future of every write.
            let turn = Box::pin(self.admission.slow_write(call)).await.map_err(Attempt::Final)?;
            held = Some(Arc::new((turn, held)));
            if is_expensive {
                tombstone_bytes = self.check_work(&proposal, held.clone()).await.map_err(Attempt::Final)?;
                call.check_time("the write to be checked").map_err(Attempt::Final)?;
            }
        } else if matches!(op, Operation::Compact(_)) {
            let turn = Box::pin(self.admission.compaction(call)).await.map_err(Attempt::Final)?;
            held = Some(Arc::new((turn, held)));
        }
        if let Some(tracked) = self.deadlines.unapplied.track(op) {
            Box::pin(self.await_expiries(&tracked, call)).await.map_err(Attempt::Final)?;
            held = Some(Arc::new((tracked, held)));
        }
        let space = self.accept(&proposal, tombstone_bytes).map_err(Attempt::Final)?;
        let revoked = if let Operation::Revoke(lease) = proposal.command().op { Some(lease) } else { None };
        debug!(request_id = %call.request_id, "proposing");
        let began = Instant::now();
        let span = self.base.tracer.child("propose");
        let proposal = proposal.traced(span.context());
        let (responder, result) = Responder::new(held, space);
        self.submit(proposal, responder, call).await?;
        match self.await_result(result, call).await?.data {
            Response::Applied(applied) => {
                self.base.stages.record(Stage::Propose, began.elapsed());
                if let Some(lease) = revoked {
                    let ended = call.outcome("the lease's keys to be deleted", self.lease_ended(lease));
                    Box::pin(ended).await.map_err(Attempt::Final)?;
                }
                Ok(applied)
            }
            Response::Internal => Err(Attempt::Final(Error::Protocol("a command returned no result".into()))),
        }
    }

    /// Proposes a small internal command if this member is the leader. Returns the entry's term as soon as it is
    /// committed, even if a large command before it is still being applied.
    pub async fn commit_internal(&self, command: Command, call: &Call) -> Result<u64, Attempt> {
        let proposal = Proposal::new(command).map_err(|error| Attempt::Final(error.into()))?;
        let (mut responder, result) =
            Responder::new(None, self.accept(&proposal, 0).map_err(Attempt::NotAppended)?);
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
        if self.leadership.is_far_from_quorum() {
            Box::pin(self.leadership.await_recent_quorum(call)).await;
        } else if self.leadership.awaits_first_quorum() {
            // After a refusal, the write would be repeated only a heartbeat later.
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
        let written = call.outcome("the write to be committed", self.health.unless_stuck(result)).await;
        let written =
            written.map_err(Attempt::Final)?.ok_or_else(|| unknown(self.leadership.sick_error()))?;
        written.map_err(|_| unknown("Raft has stopped"))?.map_err(refused)
    }

    /// Proposes a command on behalf of a follower if this member is the leader. Never forwards it again.
    pub async fn propose_forwarded(&self, encoded: Bytes, mut call: Call) -> Result<Applied, Error> {
        let proposal = Proposal::forwarded(&encoded)?;
        state::validate_command(proposal.command(), &self.base.config.limits)?;
        call.caller = proposal.command().caller.clone();
        call.permit = Some(self.admission.write(&call)?);
        self.leadership.check_is_leader()?;
        call.check_time("the write to be proposed")?;
        Ok(self.propose_here(proposal, &call).await?)
    }

    /// Sends a proposal to the leader. If that fails after it was sent, the outcome is unknown.
    async fn forward(
        &self,
        id: NodeId,
        peer: &Peer,
        proposal: &Proposal,
        call: &Call,
    ) -> Result<Applied, Attempt> {
        let client = self.peer_clients.to(id, &peer.peer_addr);
        let mut client = client.map_err(|why| Attempt::NotAppended(Error::Protocol(why)))?;
        debug!(request_id = %call.request_id, leader = id, "forwarding to the leader");
        let request = ProposeRequest { command: proposal.encoded(), client: call.origin.client() };
        let mut span = self.base.tracer.child("forward");
        span.set_kind(Kind::Client);
        span.set("quorate.leader", id);
        let sent = trace::within(span.context(), client.propose(request, &call.request_id, call.left()));
        let is_quick =
            proposal.size() <= SMALL_WRITE_BYTES && !self.state.is_expensive(&proposal.command().op);
        // A slow write may still get its answer. Giving that up costs nothing if a session lets the caller repeat it.
        let may_abandon = is_quick || proposal.command().session.is_some();
        // A leader that hands over still answers the writes that it has. One that is paused or cut off does not.
        let abandoned = async {
            sleep(self.leadership.timeouts().give_up()).await;
            self.leadership.not_led_by(id).await;
            sleep(self.base.config.heartbeat).await;
        };
        let reply = tokio::select! {
            biased;
            reply = call.outcome("the leader's answer", sent) => reply.map_err(Attempt::Final)?,
            () = abandoned, if may_abandon => return Err(unknown(format!("member {id} was replaced as the leader before it answered"))),
        };
        reply.inspect_err(|error| span.fail(error.reason())).map_err(|error| forward_failed(id, error))
    }

    /// Keeps a command out of the log if its ranges have too many keys. The state machine rejects any overly
    /// expensive command that gets past this check. Returns the size of the tombstones that the command may write.
    ///
    /// A command in a session always passes, because it may be a retry that must get its stored response. So
    /// does every command on a new leader, which may not have applied earlier deletes yet.
    ///
    /// The check cannot be cancelled, so it keeps `held` until it ends, even if the caller is gone.
    async fn check_work(&self, proposal: &Proposal, held: Option<Retained>) -> Result<usize, Error> {
        let command = proposal.command();
        if self.state.check(&command.caller, Need::Run(command)).is_err() {
            // Apply has the last word. A refusal from here would reveal how many keys the ranges have.
            return Ok(0);
        }
        let may_refuse = command.session.is_none() && self.leadership.has_applied_earlier_terms();
        let (state, proposal, rules) =
            (self.state.clone(), proposal.clone(), self.members.rules().unwrap_or_default());
        let checking = blocking(move || {
            let _held = held;
            state.forecast(rules, &proposal.command().op)
        });
        match checking.await.map_err(|panic| Error::Stopped(panic.to_string()))? {
            Forecast { refusal: Some(refusal), .. } if may_refuse => Err(refusal.into()),
            Forecast { tombstone_bytes, .. } => Ok(tombstone_bytes),
        }
    }

    /// Reserves disk space for a command. Fails if an older member cannot read the command, if it adds keys
    /// to a full index, or if this leader or a quorum lacks the space.
    fn accept(&self, proposal: &Proposal, tombstone_bytes: usize) -> Result<InFlight, Error> {
        let op = &proposal.command().op;
        self.members.check_format(op)?;
        if op.puts_keys() {
            self.room.check_index()?;
        }
        let purpose = Purpose::of(proposal, || self.state.view());
        self.peers.check_space(purpose, || self.leadership.voters())?;
        // Entries that are still in flight may change the values that this command copies, so assume that
        // each value has the maximum size.
        let copied_bytes = op.copied_values().saturating_mul(self.base.config.limits.value_bytes_max);
        let bytes = proposal.size()
            + copied_bytes.min(state::BYTES_COPIED_MAX as usize)
            + tombstone_bytes.saturating_sub(UNCOUNTED_TOMBSTONE_BYTES);
        self.space.accept(purpose, bytes).map_err(|shortage| shortage.on(self.base.config.id))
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

/// Decides whether a forwarded write is safe to retry.
fn forward_failed(id: NodeId, error: Error) -> Attempt {
    match error {
        Error::NotLeader { .. }
        | Error::NoLeader
        | Error::NoQuorum
        | Error::NotReady(_)
        | Error::ShuttingDown => Attempt::NotAppended(error),
        // An unreachable leader is treated as no leader.
        Error::Connection { maybe_committed: false, .. } | Error::WrongCluster(_) => {
            Attempt::NotAppended(Error::NoLeader)
        }
        Error::Connection { why, .. } => Attempt::Final(Error::UnknownOutcome(format!("member {id}: {why}"))),
        error => Attempt::Final(error),
    }
}
