//! Membership changes.
//!
//! The leader makes one change at a time. `plan` decides which step Raft has to take. Voters change by joint
//! consensus, which takes two log entries. Between the two, every decision needs a majority of the old voters
//! and a majority of the new ones.
//!
//! A new member starts as a learner. The leader promotes it once it has caught up, and completes any change
//! that a previous leader started (`upkeep`). The remaining steps are recorded in the membership itself, so
//! they survive a leader change.

mod addresses;
mod moves;
mod plan;
mod replicas;
mod upkeep;
mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use openraft::{
    async_runtime::WatchReceiver,
    errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError},
    raft::{ClientWriteResponse, Precondition},
};
use quorate_audit::{AuditLog, AuditedCall};
use quorate_common::pb::v1::ChangeMembersResponse as ChangedMembers;
use quorate_config::machine::StateBudgets;
use quorate_raft::{
    format::LOG_FORMAT,
    members::{Members, in_progress},
    membership_steps::{Step, steps},
    peer_clients::PeerClients,
    peers::Peers,
    space::{DiskSpace, Purpose},
    state_machine::Applier,
    types::{Raft, RaftLogId, StoredMembership, TypeConfig},
    wire::{JoinReply, JoinRequest},
};
use quorate_store::state::StateReader;
use quorate_telemetry::info;
use quorate_types::{Error, MemberChange, NewMember, NodeId};
use tokio::time::{Instant, sleep, timeout};

use self::plan::{Current, Plan, check_syntax};
use crate::{
    applied::ApplyProgress,
    base::Base,
    call::Call,
    handles::Handles,
    identity::{
        calls::{Calls, Via},
        monitor::IdentityMonitor,
    },
    leader::{Leader, LeaderTracker, transfer::lagging_error},
    lifecycle::Tasks,
    peer_port::gate::Gate,
    read::Reads,
    write,
};

/// How often to check whether members have answered a heartbeat.
const HEARTBEAT_POLL: Duration = Duration::from_millis(10);

/// The timeout for committing the entry that adds a new member.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The sender of a [`JoinRequest`].
#[derive(Clone, Copy)]
enum Applicant {
    /// A new member that has chosen its own role, with the setting `join`.
    Joiner,
    /// A new replica with the setting `peers`. The leader chooses its role.
    Replica,
    /// An existing member that announces its addresses.
    Member(NodeId),
}

impl Applicant {
    fn of(request: &JoinRequest) -> Applicant {
        if request.member_id != 0 {
            Applicant::Member(request.member_id)
        } else if request.process != 0 {
            Applicant::Replica
        } else {
            Applicant::Joiner
        }
    }

    fn is_new(self) -> bool {
        !matches!(self, Applicant::Member(_))
    }
}

/// Changes the membership, and keeps this member's own entry in it right.
pub struct MembershipChanges {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    reads: Arc<Reads>,
    raft: Raft<Applier>,
    state: StateReader,
    members: Arc<Members>,
    applied: Arc<ApplyProgress>,
    peers: Arc<Peers>,
    space: Arc<DiskSpace>,
    peer_clients: Arc<PeerClients>,
    identity_monitor: Arc<IdentityMonitor>,
    calls: Arc<Calls>,
    gate: Arc<Gate>,
    /// The random number of this process.
    process: u64,
    audit_log: Option<Arc<AuditLog>>,
}

impl MembershipChanges {
    /// Builds the part, and adds its tasks.
    #[expect(clippy::too_many_arguments, reason = "each part names the parts that it uses")]
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        leadership: &Arc<LeaderTracker>,
        reads: &Arc<Reads>,
        identity_monitor: &Arc<IdentityMonitor>,
        calls: Arc<Calls>,
        gate: &Arc<Gate>,
        tasks: &mut Tasks,
    ) -> Arc<MembershipChanges> {
        let changes = Arc::new(MembershipChanges {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            reads: reads.clone(),
            raft: raft.clone(),
            state: handles.state.clone(),
            members: handles.members.clone(),
            applied: handles.applied.clone(),
            peers: handles.peers.clone(),
            space: handles.space.clone(),
            peer_clients: handles.peer_clients.clone(),
            identity_monitor: identity_monitor.clone(),
            calls,
            gate: gate.clone(),
            process: handles.process,
            audit_log: handles.audit_log.clone(),
        });
        tasks.add("members", upkeep::complete_changes(changes.clone(), handles.ticker()));
        tasks.add("announcement", upkeep::announce(changes.clone(), handles.ticker()));
        tasks.add_finite("removal", upkeep::report_removal(changes.clone(), handles.ticker()));
        changes
    }

    /// Performs a membership change. Fails unless this member is the leader. If the change would demote or
    /// remove this member, it hands over leadership first, and the next leader makes the change.
    pub async fn change_members_here(
        &self,
        change: &MemberChange,
        force: bool,
        call: &Call,
    ) -> Result<ChangedMembers, Error> {
        self.leadership.check_is_leader()?;
        self.reads.require_root(call).await?;

        // The cluster also makes short changes by itself, which the caller cannot foresee.
        let wait_max = call.deadline.saturating_duration_since(Instant::now()) / 4;
        let _changing = timeout(wait_max, self.members.queue_change()).await.map_err(|_| in_progress())?;

        self.make_change(change, force, call).await
    }

    /// Checks and performs a change. The caller holds the guard that keeps other changes out.
    async fn make_change(
        &self,
        change: &MemberChange,
        force: bool,
        call: &Call,
    ) -> Result<ChangedMembers, Error> {
        self.leadership.check_is_leader()?;
        let plan = self.current(|current| current.plan(change))?;
        if let MemberChange::Lead(to) = change {
            return self.hand_over_to(*to, call).await;
        }

        // These checks hold even for a forced change.
        if plan.change.is_some() {
            self.check_demotion_lasts(change)?;
            self.check_space(purpose(change))?;
        }
        if let MemberChange::Add(member) = change {
            self.gate.check_growth(&member.peer_addr)?;
        }
        if *change == MemberChange::Upgrade {
            self.check_all_read_newest_format().await?;
        }

        // `force` skips the checks that guard against an outage.
        let voters: BTreeSet<_> = self.leadership.membership().voter_ids().collect();
        if !force && plan.voters != voters {
            self.check_votes(&plan, *change == MemberChange::Promote(plan.id)).await?;
        }
        if !force && let MemberChange::Update { peer_addr, .. } = change {
            self.check_new_address(&plan, peer_addr).await?;
        }

        // A leader that would lose its vote hands over last, so that a refused change costs no election.
        if !plan.voters.contains(&self.base.config.id) && voters.len() > 1 {
            self.leadership.hand_over(None, call.deadline).await?;
            return Err(self.leadership.not_leader());
        }

        info!(?change, force, "changing the membership");
        self.execute_plan(plan, call).await
    }

    /// Hands leadership to the voter `to`, or to the best successor if `to` is 0.
    pub async fn hand_over_to(&self, to: NodeId, call: &Call) -> Result<ChangedMembers, Error> {
        if to == self.base.config.id {
            // A partitioned leader may have been replaced without knowing it.
            self.reads.catch_up_with_leader(call).await?;
        } else {
            self.leadership.hand_over(Some(to).filter(|id| *id != 0), call.deadline).await?;
        }

        match self.leadership.leader() {
            Leader::Other(id, _) if to == 0 || to == id => Ok(self.changed(id)),
            Leader::Me if to == self.base.config.id => Ok(self.changed(to)),
            // A third member was elected. The transfer can be retried there.
            Leader::Other(..) => Err(self.leadership.not_leader()),
            Leader::Me | Leader::Unknown => Err(Error::NoLeader),
        }
    }

    /// Assigns an id to a new member, or records the new addresses of an existing one. If another member
    /// is the leader, returns only the leader's address.
    pub async fn join_member(&self, request: JoinRequest) -> Result<JoinReply, Error> {
        let applicant = Applicant::of(&request);
        let JoinRequest {
            peer_addr,
            client_addr,
            is_replica,
            replaces,
            key,
            format,
            member_id,
            process,
            announcer,
        } = request;

        // Handle a changed address before looking for the leader, because an election may need the new address.
        let known =
            self.members.peer_addr(member_id).or_else(|| self.leadership.peer_addrs().remove(&member_id));
        if let Some(known) = known.filter(|known| *known != peer_addr) {
            check_syntax(&peer_addr, &client_addr)?;
            self.follow_move(member_id, &known, &peer_addr, announcer).await?;
        }

        let redirect = |leader_addr| {
            let peer_addrs = if applicant.is_new() { BTreeMap::new() } else { self.leadership.peer_addrs() };
            Ok(JoinReply { leader_addr, peer_addrs, ..JoinReply::default() })
        };
        match self.leadership.leader() {
            Leader::Me => {}
            Leader::Other(_, peer) => return redirect(peer.peer_addr),
            Leader::Unknown => return redirect(String::new()),
        }

        // Check a replica's address before other changes are locked out, because that waits for the network.
        let member = NewMember { peer_addr, client_addr, is_replica, replaces };
        let names_its_process = process != 0;
        if names_its_process {
            self.check_claim(&member.peer_addr, key, process).await?;
        }

        let _changing = self.members.begin_change().ok_or_else(in_progress)?;
        if applicant.is_new() {
            self.gate.check_join()?;
        }

        let plan = match applicant {
            Applicant::Joiner => self.current(|current| current.join(&member, key, format))?,
            Applicant::Replica => self.plan_admission(&member, key, format).await?,
            Applicant::Member(id) => {
                self.current(|current| current.announce(id, [&member.peer_addr, &member.client_addr]))?
            }
        };

        // A retry, or the announcement of known addresses, changes nothing.
        let id = plan.id;
        if plan.change.is_some() {
            self.execute_join(plan, &member, applicant).await?;
        }
        Ok(JoinReply { cluster_id: self.base.cluster_id, member_id: id, ..JoinReply::default() })
    }

    /// Checks, performs and audits the change that adds a member or updates its addresses.
    async fn execute_join(&self, plan: Plan, member: &NewMember, applicant: Applicant) -> Result<(), Error> {
        self.check_space(Purpose::Follow)?;

        // Begin the audit line first, so that it is written even if this call is cancelled.
        let id = plan.id;
        info!(id, change = ?plan.change, "a member is joining or announcing its addresses");
        let call = self.base.begin_internal(JOIN_TIMEOUT);
        let audit = |log| AuditedCall::join(log, id, member, applicant.is_new(), &call.request_id);
        let mut line = self.audit_log.as_ref().map(audit);

        let changed = self.execute_plan(plan, &call).await;
        if let Some(line) = &mut line {
            line.ended(&changed);
        }
        changed.map(drop)
    }

    /// Returns the last membership in the log. Fails if that membership has not been applied yet, because the
    /// highest assigned member id is updated only on apply.
    fn applied_membership(&self) -> Result<Arc<StoredMembership>, Error> {
        let stored = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_applied = stored.log_id().is_none_or(|at| self.applied.has(at.index()));
        if is_applied { Ok(stored) } else { Err(in_progress()) }
    }

    /// Calls `plan` with the current members. Fails while the voters are changing.
    fn current<T>(&self, plan: impl FnOnce(Current) -> Result<T, Error>) -> Result<T, Error> {
        let stored = self.applied_membership()?;
        let membership = stored.membership();
        if membership.get_joint_config().len() > 1 {
            return Err(in_progress());
        }

        // A leader that has committed its own removal remains the leader briefly. Another membership change
        // during that time would trip an assertion in openraft.
        if membership.get_node(&self.base.config.id).is_none() {
            return Err(Error::NoLeader);
        }

        plan(Current { membership, log_id: *stored.log_id(), highest_id: self.members.highest_id() })
    }

    /// Submits the planned change to Raft and waits until it is committed.
    async fn execute_plan(&self, plan: Plan, call: &Call) -> Result<ChangedMembers, Error> {
        let Some(change) = plan.change else { return Ok(self.changed(plan.id)) };
        let stored = || self.raft.server_metrics().borrow_watched().membership_config.clone();
        let steps = steps(stored().membership(), change, plan.keeps_demoted);
        let steps = steps.map_err(|error| Error::ChangeRefused(error.to_string()))?;

        // Each step is appended only on top of the one before, so no other change can come between them.
        let mut last = plan.based_on;
        for step in steps {
            match call.outcome("the membership change", self.append_step(step, last, call)).await? {
                Ok(written) => last = Some(written.log_id),
                // The change is certainly refused only if no step has reached the log.
                Err(RaftError::APIError(error)) if last == plan.based_on && *stored().log_id() == last => {
                    return Err(refused(error));
                }
                // The joint membership may already be in the log, in which case the next leader completes the change.
                Err(error) => return Err(Error::UnknownOutcome(error.to_string())),
            }
        }
        Ok(self.changed(plan.id))
    }

    /// Appends a membership, unless another leader has changed it since the one at `last`.
    async fn append_step(
        &self,
        step: Step,
        last: Option<RaftLogId>,
        call: &Call,
    ) -> Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
        loop {
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: last };
            match self.raft.change_membership_if(step.clone(), true, [unchanged]).await {
                // A distant quorum's next answer is on its way.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                    if refusal.reason == ForwardReason::LeaseExpired
                        && self.leadership.await_recent_quorum(call).await => {}
                appended => return appended,
            }
        }
    }

    fn changed(&self, id: NodeId) -> ChangedMembers {
        ChangedMembers { header: None, id, members: self.leadership.list_members() }
    }

    /// Checks that this leader and a quorum have disk space for a membership entry.
    fn check_space(&self, purpose: Purpose) -> Result<(), Error> {
        self.peers.check_space(purpose, || self.leadership.voters())?;
        self.space.check(purpose).map_err(|shortage| shortage.on(self.base.config.id))
    }

    /// Checks that every member answers, and can read the newest log format.
    async fn check_all_read_newest_format(&self) -> Result<(), Error> {
        let membership = self.leadership.membership();
        let others = membership.nodes().filter(|(id, _)| **id != self.base.config.id);
        let outdated = others.map(|(id, peer)| async move {
            let member = self.calls.identify(Via::Member(*id), &peer.peer_addr).await;
            member.ok().is_none_or(|member| member.format < LOG_FORMAT).then_some(*id)
        });
        let outdated: BTreeSet<_> = join_all(outdated).await.into_iter().flatten().collect();
        if outdated.is_empty() {
            return Ok(());
        }

        Err(Error::ChangeRefused(format!(
            "these members are unreachable or run an older version: {}",
            listed(&outdated)
        )))
    }

    /// Checks that a majority of the resulting voters is reachable and caught up. A member being promoted
    /// must also be caught up.
    ///
    /// Only responses received after the check starts count. If the majority included a member that has just
    /// died, the cluster could neither complete the change nor undo it.
    async fn check_votes(&self, plan: &Plan, promotes: bool) -> Result<(), Error> {
        let lagging = self.lagging_among(&plan.voters).await;

        if promotes {
            if lagging.contains(&plan.id) {
                return Err(lagging_error(plan.id));
            }
            self.check_data_fits(plan.id).await?;
        }

        let working = plan.voters.len() - lagging.len();
        if working * 2 > plan.voters.len() {
            return Ok(());
        }
        Err(Error::ChangeRefused(format!(
            "the voters would be {}, without a working majority. Unreachable or lagging \
             members: {}. Start these members first, or use --force and risk an outage",
            listed(&plan.voters),
            listed(&lagging)
        )))
    }

    /// Sends heartbeats, and returns the `voters` that do not show in time that they are caught up.
    async fn lagging_among(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let began = Instant::now();
        let mut lagging = voters.clone();
        while !lagging.is_empty() && began.elapsed() < self.leadership.timeouts().answer() {
            // This fails only if Raft has stopped.
            let _ = self.raft.trigger().heartbeat().await;
            sleep(HEARTBEAT_POLL).await;

            let metrics = self.raft.metrics().borrow_watched().clone();
            lagging.retain(|id| !self.leadership.is_caught_up(&metrics, *id, began.elapsed()));
        }
        lagging
    }

    /// Checks that the cluster's keys and leases fit into the memory of member `id`, if its limit is known.
    async fn check_data_fits(&self, id: NodeId) -> Result<(), Error> {
        let Some(limit) = self.index_limit_of(id).await.filter(|limit| *limit > 0) else { return Ok(()) };

        let (data, refused) = if self.state.index_use().live > limit {
            ("keys", "puts")
        } else if self.state.table_use().total() > self.table_limit_with(limit) {
            ("leases", "new leases")
        } else {
            return Ok(());
        };
        Err(Error::ChangeRefused(format!(
            "the {data} need more memory than member {id}'s index_bytes_max of {limit} bytes allows, so the cluster \
             would refuse all {refused} if that member voted. Give it more memory"
        )))
    }

    /// Returns the limit that a new voter with this limit on its index would put on the lease table. A member that is no
    /// smaller than the present voters adds none, so that a full cluster can still replace a voter.
    fn table_limit_with(&self, index_limit: u64) -> u64 {
        let is_smaller = index_limit < self.peers.summary().index_limit.bytes;
        if is_smaller { StateBudgets::beside_index(index_limit).table } else { u64::MAX }
    }

    /// Returns another member's `index_bytes_max`. A new member can catch up before a probe has reached it.
    async fn index_limit_of(&self, id: NodeId) -> Option<u64> {
        if let Some(probe) = self.peers.row(id).last_probe {
            return Some(probe.index_bytes_max);
        }

        let addr = self.leadership.peer_addrs().remove(&id)?;
        Some(self.calls.identify(Via::Member(id), &addr).await.ok()?.index_bytes_max)
    }
}

/// Decides how much of the disk reserve a change may use.
fn purpose(change: &MemberChange) -> Purpose {
    match change {
        // These changes may use the whole reserve because their number is bounded: further removals or
        // promotions require adding or demoting a member, which needs free space.
        MemberChange::Remove(_) | MemberChange::Promote(_) | MemberChange::Lead(_) => Purpose::Lead,
        // Adding a member may use most of the reserve, because a member with a larger disk can resolve the
        // shortage.
        MemberChange::Add(_) => Purpose::Follow,
        MemberChange::Update { .. } | MemberChange::Demote(_) | MemberChange::Upgrade => Purpose::Keep,
    }
}

fn listed(ids: &BTreeSet<NodeId>) -> String {
    ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

fn refused(error: ClientWriteError<TypeConfig>) -> Error {
    match error {
        ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => in_progress(),
        // The leader is new, and the caller tries again in a moment.
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
            Error::NoLeader
        }
        ClientWriteError::ChangeMembershipError(error) => Error::ChangeRefused(error.to_string()),
        error => write::refused(error).into(),
    }
}
