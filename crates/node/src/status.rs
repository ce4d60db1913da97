//! The status that a member reports about itself and its cluster.

use std::{sync::atomic::Ordering, time::Duration};

use futures::future::BoxFuture;
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use quorate_common::pb::v1::{
    Member,
    status_response::{Lag, Stage},
};
use quorate_raft::{health::Sickness, peers::is_quorum, types::TypeConfig};
use quorate_store::log;
use quorate_telemetry::stages::Stages;
use quorate_transport::Acceptor;
use quorate_types::{Alarm, Error, Header, MemberRole, NodeId, Revision};

use crate::{
    Conflict, Node, ScheduledBackups, admission::Load, base::IDLE_TICK, call::cooperate,
    leader::distance::TimeoutAdvice,
};

/// The status of one member.
///
/// ```
/// # use quorate_node as quorate;
/// use quorate::Status;
///
/// fn is_healthy(status: &Status) -> bool {
///     status.ready && status.leader_id.is_some() && status.low_space.is_none()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The member's identity and position.
    pub header: Header,
    /// The member's role in Raft. A leader that is cut off keeps its role, so use `leader_id` to learn who leads.
    pub role: MemberRole,
    /// The leader. `None` if the member knows none, or if no quorum has confirmed one for several election timeouts.
    pub leader_id: Option<NodeId>,
    /// The highest log index that the member knows to be committed.
    pub commit_index: u64,
    /// The index of the first entry in the log.
    pub first_log_index: u64,
    /// The index of the last entry in the log.
    pub last_log_index: u64,
    /// The index of the last entry that the newest snapshot covers, or 0 if there is no snapshot.
    pub snapshot_index: u64,
    /// The oldest revision that can be read.
    pub compact_revision: Revision,
    /// The number of keys at the newest revision.
    pub keys: u64,
    /// The size of the Raft log on disk, in bytes.
    pub log_bytes: u64,
    /// The size of the state on disk, in bytes.
    pub state_bytes: u64,
    /// The free space on the disk that holds the data directory, in bytes.
    pub free_disk_bytes: u64,
    /// The log format that the cluster writes. Members can be downgraded to any version that supports it.
    pub log_format: u32,
    /// The number of leases, sessions included.
    pub leases: usize,
    /// The number of open watches on this member.
    pub watches: usize,
    /// The memory used by events that watches have not sent yet, in bytes.
    pub watch_bytes: u64,
    /// The memory used by the responses that sessions store for retries, in bytes.
    pub session_bytes: u64,
    /// The error for writes that add data, if disk space is low. On a follower, this reflects only its
    /// own disk.
    pub low_space: Option<Error>,
    /// Every other lasting reason for which the cluster refuses some writes: an alarm, a full index, or too many leases or
    /// sessions.
    pub write_refusals: Vec<Error>,
    /// The memory that the index of the keys and their history takes, in bytes.
    pub index_bytes: u64,
    /// The cluster's limit on that memory: the smallest `index_bytes_max` among the voters.
    pub index_bytes_max: u64,
    /// The voter that sets this limit.
    pub index_limited_by: NodeId,
    /// Whether the index or the disks are so full that the cluster may compact even recent history to make room.
    pub history_at_risk: bool,
    /// Whether the member has recovered, and a quorum has confirmed its position. A member is not ready
    /// while it is sick, or has lost contact with a quorum.
    pub ready: bool,
    /// Set while the member is stuck, or much slower than a majority of the voters.
    pub sickness: Option<Sickness>,
    /// Set while another cluster answers where this member expects its own, or a member has writes that the others have
    /// lost.
    pub conflict: Option<Conflict>,
    /// A peer address that bypasses authentication or this member's client certificates: the member uses it beyond
    /// loopback, without TLS or `peer_network_trusted`.
    pub open_peer_port: Option<String>,
    /// The number of voters that the settings `peers` and `voters_max` ask for, or 0 without `peers`.
    pub voters_listed: usize,
    /// The number of voters that this member reaches, including itself if it votes.
    pub voters_reached: usize,
    /// Set while this voter is too far from a majority to serve `lease` reads as the leader.
    pub timeout_advice: Option<TimeoutAdvice>,
    /// The time since the member started.
    pub uptime: Duration,
    /// The time since the last message from the leader. On the leader, this is the time since a quorum
    /// last answered.
    pub leader_contact_age: Option<Duration>,
    /// The lag of each follower. Empty unless the member is the leader.
    pub lag: Vec<Lag>,
    /// The implementation of the log.
    pub log_store: log::Kind,
    /// The latencies of each stage of processing since the member started.
    pub stages: Vec<Stage>,
    /// The results of this member's periodic backups.
    pub backups: ScheduledBackups,
}

impl Node {
    fn write_refusals(&self) -> Vec<Error> {
        let (state, limits) = (&self.inner.state, self.limits());
        let counts = [
            ("limits.leases_max", state.lease_count(), limits.leases_max),
            ("limits.sessions_max", state.session_count() as usize, limits.sessions_max),
        ];
        let reached =
            counts.into_iter().filter(|(_, count, limit)| count >= limit).map(|(what, _, limit)| {
                Error::Overloaded {
                    what: what.into(),
                    limit: limit as u64,
                    retry_after: Duration::from_secs(1),
                }
            });
        let mut refusals: Vec<_> = state.alarms().into_iter().map(|(alarm, _)| Error::Alarm(alarm)).collect();
        refusals.dedup();
        refusals.extend(self.inner.writes.check_index().err());
        refusals.extend(self.inner.writes.check_table().err());
        refusals.extend(reached);
        refusals
    }

    /// This member's role, position and disk usage.
    pub fn status(&self) -> BoxFuture<'_, Status> {
        Box::pin(async move {
            cooperate().await;
            self.status_now()
        })
    }

    /// Like [`Node::status`], for callers that are not async.
    pub fn status_now(&self) -> Status {
        let node = &self.inner;
        let metrics = node.raft.metrics().borrow_watched().clone();
        let view = node.state.view();
        // A snapshot from the leader may be ahead of the last commit that it has announced.
        let committed =
            metrics.cluster_committed.map_or(0, |at| at.index()).max(view.applied.map_or(0, |at| at.index));
        let first = metrics.purged.map_or(0, |at| at.index() + 1);
        let sickness = node.health.sickness();
        let index_limit = node.peers.summary().index_limit;
        let voters = metrics.membership_config.membership().voter_ids();
        let voters_reached = voters.filter(|id| self.reaches(*id)).count();
        Status {
            header: node.header(String::new(), &view),
            role: node.leadership.role(),
            leader_id: self.live_leader(),
            commit_index: node
                .base
                .measures
                .highest_commit_index
                .fetch_max(committed, Ordering::Relaxed)
                .max(committed),
            first_log_index: first,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            snapshot_index: metrics.snapshot.map_or(0, |at| at.index()),
            compact_revision: view.compact_revision,
            keys: view.keys,
            log_bytes: node.log.size(),
            state_bytes: node.state.size(),
            free_disk_bytes: node.space.free_bytes(),
            log_format: node.members.log_format(),
            leases: node.state.lease_count(),
            watches: node.watches.count(),
            watch_bytes: node.watches.buffered_bytes() as u64,
            session_bytes: node.state.session_bytes(),
            low_space: node.capacity.low_space(),
            write_refusals: self.write_refusals(),
            index_bytes: node.state.index_bytes(),
            index_bytes_max: index_limit.bytes,
            index_limited_by: index_limit.member,
            history_at_risk: node.capacity.is_history_at_risk(),
            ready: self.is_in_service() && sickness.is_none(),
            sickness,
            conflict: self.conflict(),
            open_peer_port: self.bypassing_peer_port(),
            voters_listed: node.base.config.founding_peers().len(),
            voters_reached,
            timeout_advice: node.monitor.timeout_advice(),
            uptime: node.base.env.now().since(node.leadership.started()),
            leader_contact_age: node.leadership.leader_contact_age(),
            lag: lag(&metrics),
            log_store: node.base.config.log_store,
            stages: node.base.stages.times(),
            backups: node.backups.scheduled(),
        }
    }

    /// Says why the member is not ready, or returns `None` if it is.
    pub fn why_unready(&self) -> Option<String> {
        if self.inner.base.lifecycle.is_over() {
            return Some("stopping".to_owned());
        }
        if let Some(conflict) = self.conflict().filter(|conflict| !conflict.is_serving()) {
            return Some(format!("standing aside: {conflict}"));
        }
        if let Some(sickness) = self.inner.health.sickness() {
            return Some(format!("sick: {sickness}"));
        }
        if self.alarms().iter().any(|(alarm, _)| *alarm == Alarm::Corrupt) {
            return Some(Error::Alarm(Alarm::Corrupt).to_string());
        }
        (!self.is_in_service()).then(|| self.describe_wait())
    }

    fn describe_wait(&self) -> String {
        let voters = self.inner.leadership.voters();
        let silent = self.members().into_iter().filter(|member| member.voter && !self.reaches(member.id));
        let silent: Vec<_> =
            silent.map(|member| format!("member {} at {}", member.id, member.peer_addr)).collect();

        if !silent.is_empty() && !is_quorum(&voters, |id| self.reaches(*id)) {
            format!("waiting for a quorum: no answer from {}", silent.join(", "))
        } else if self.live_leader().is_none() {
            "waiting for a leader".to_owned()
        } else {
            "catching up with its cluster".to_owned()
        }
    }

    /// Whether the member has caught up, and is still in contact with a quorum.
    fn is_in_service(&self) -> bool {
        self.has_recovered_and_a_quorum() && (self.inner.leadership.leads() || !self.lacks_leader())
    }

    /// Whether the member has recovered and, if it is the leader, still reaches a quorum.
    pub fn has_recovered_and_a_quorum(&self) -> bool {
        let node = &self.inner;
        node.base.lifecycle.is_ready() && !node.leadership.is_cut_off_for(node.leadership.timeouts().answer())
    }

    /// Returns the estimated memory use of the key index, in bytes.
    pub fn index_bytes(&self) -> u64 {
        self.inner.state.index_bytes()
    }

    /// Returns the acceptor of the peer port, if that port uses TLS.
    pub fn peer_tls(&self) -> Option<&Acceptor> {
        self.inner.peer_tls.as_deref()
    }

    /// Returns the read load and the write load, in that order.
    pub fn load(&self) -> [Load; 2] {
        self.inner.admission.load()
    }

    /// The latencies of each stage of processing.
    pub fn latencies(&self) -> &Stages {
        &self.inner.base.stages
    }

    /// The members of the cluster, as seen by this member.
    pub fn members(&self) -> Vec<Member> {
        self.inner.leadership.list_members()
    }

    /// Like [`Node::members`], but a member that is cut off names no leader.
    pub fn members_with_live_leader(&self) -> Vec<Member> {
        let mut members = self.members();
        if self.live_leader().is_none() {
            for member in &mut members {
                member.is_leader = false;
            }
        }
        members
    }

    /// Waits until the members or their leader differ from `known`, and returns them.
    pub async fn members_changed(&self, known: &[Member]) -> Result<Vec<Member>, Error> {
        let mut changes = self.inner.leadership.changes();
        let changed = async {
            loop {
                let members = self.members_with_live_leader();
                if members != known {
                    return members;
                }

                // Raft does not announce that its leader is gone unless it finds another.
                changes.until(self.inner.base.next_tick(IDLE_TICK)).await;
            }
        };
        self.inner.base.lifecycle.end().unless_reached(changed).await
    }

    /// Returns the members for a client. A new member may know none yet, and a client that takes its endpoints
    /// from the answer would be left without any. A member that stands aside refuses too, because the answer would bind
    /// the client to a cluster that does not serve.
    pub fn known_members(&self) -> Result<Vec<Member>, Error> {
        self.check_state()?;
        self.members_once_known()
    }

    /// Like [`Node::known_members`], for a caller that has no other member to turn to.
    pub fn members_once_known(&self) -> Result<Vec<Member>, Error> {
        let members = self.members_with_live_leader();
        if members.is_empty() {
            return Err(Error::NotReady("it does not know the members of its cluster yet".to_owned()));
        }
        Ok(members)
    }

    /// How many members have shown other data than this one since it started, and have not been removed.
    pub fn diverged_members(&self) -> usize {
        self.inner.comparison.diverged_members()
    }

    /// Whether the voters are changing, as far as this member knows.
    pub fn is_in_joint_consensus(&self) -> bool {
        self.inner.leadership.voters().len() > 1
    }
}

/// The lag of each follower, as seen by the leader.
fn lag(metrics: &RaftMetrics<TypeConfig>) -> Vec<Lag> {
    let last = metrics.last_log_index.map_or(0, |index| index + 1);
    let peers = metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id);
    peers
        .map(|(id, matched)| {
            let matched_index = matched.as_ref().map(|at| at.index());
            let entries = last.saturating_sub(matched_index.map_or(0, |index| index + 1));
            Lag { id: *id, matched_index, entries }
        })
        .collect()
}
