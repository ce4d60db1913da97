//! Logs what is wrong with the membership, and will stay so until an operator acts.

use std::{collections::BTreeMap, time::Duration};

use openraft::async_runtime::WatchReceiver;
use quorate_raft::types::Joined;
use quorate_telemetry::warn;
use quorate_types::{Error, NodeId};
use tokio::time::Instant;

use super::MembershipChanges;

/// How long a problem lasts before it is logged. A member that starts or joins needs less.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// How often a member that cannot be reached is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// How often two voters are logged again.
const TWO_VOTERS_INTERVAL: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// This leader gets no answer from a learner at this peer address.
    Unreachable(NodeId, String),
    /// This member has joined with this peer address, but has never heard from a leader.
    NotCalled(String),
    TwoVoters,
    /// The list asks for more voters, and the replicas at these addresses are not members.
    MissingReplicas(Vec<String>),
}

/// A series of failed attempts to complete a membership change, each within [`WARN_AFTER`] of the one before.
struct Refusals {
    latest: Instant,
    /// When the series is logged next.
    due: Instant,
}

/// Decides when each problem is logged.
#[derive(Default)]
pub struct Warnings {
    /// The current problems, each with the time at which it is logged next.
    problems: BTreeMap<Problem, Instant>,
    refusals: Option<Refusals>,
}

impl Warnings {
    /// Records that this leader could not complete a membership change, and warns if that keeps happening.
    pub fn note_refusal(&mut self, error: &Error) {
        let now = Instant::now();
        let series = self.refusals.take().filter(|series| now - series.latest < WARN_AFTER);
        let mut due = series.map_or(now + WARN_AFTER, |series| series.due);

        if due <= now {
            due = now + REMINDER_INTERVAL;
            warn!(%error, "the leader cannot complete a membership change, such as giving a new member its vote");
        }
        self.refusals = Some(Refusals { latest: now, due });
    }

    pub fn update(&mut self, changes: &MembershipChanges) {
        let problems = problems(changes);
        let now = Instant::now();
        self.problems.retain(|problem, _| problems.contains(problem));

        for problem in problems {
            let is_two_voters = problem == Problem::TwoVoters;
            let delay = if is_two_voters { Duration::ZERO } else { WARN_AFTER };
            let interval = if is_two_voters { TWO_VOTERS_INTERVAL } else { REMINDER_INTERVAL };

            let due = self.problems.entry(problem.clone()).or_insert(now + delay);
            if *due <= now {
                *due = now + interval;
                problem.log();
            }
        }
    }
}

fn problems(changes: &MembershipChanges) -> Vec<Problem> {
    let metrics = changes.raft.metrics().borrow_watched().clone();
    let membership = metrics.membership_config.membership();
    let mut problems = Vec::new();

    if changes.leadership.leads() {
        let learners =
            membership.non_write_voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?)));
        let started =
            learners.filter(|(id, peer)| peer.joined != Joined::Expected && *id != changes.base.config.id);
        let silent = started.filter(|(id, _)| !changes.leadership.has_answered(*id, WARN_AFTER));
        problems.extend(silent.map(|(id, peer)| Problem::Unreachable(id, peer.peer_addr.clone())));
    } else if membership.nodes().next().is_none()
        && !changes.base.config.join.is_empty()
        && changes.leadership.leader_id().is_none()
    {
        problems.push(Problem::NotCalled(changes.base.config.advertised().peer));
    }

    let is_growing =
        membership.non_write_voter_ids().any(|id| membership.get_node(&id).is_some_and(|it| !it.is_replica));
    if membership.voter_ids().count() == 2 && !is_growing {
        problems.push(Problem::TwoVoters);
    }

    let config = &changes.base.config;
    if changes.leadership.leads() && membership.voter_ids().count() < config.founding_peers().len() {
        let mut missing = config.peers.clone();
        missing.retain(|address| membership.nodes().all(|(_, peer)| peer.peer_addr != *address));
        if !missing.is_empty() {
            problems.push(Problem::MissingReplicas(missing));
        }
    }
    problems
}

impl Problem {
    fn log(&self) {
        match self {
            Problem::Unreachable(id, address) => warn!(
                id,
                address,
                "the leader cannot reach a member that has no vote: check that it runs, its advertise_peer, \
                 the firewall and TLS, or remove it"
            ),
            Problem::NotCalled(address) => warn!(
                address,
                "this member has joined, but the leader cannot reach it: check that advertise_peer leads to \
                 listen_peer, the firewall and TLS"
            ),
            Problem::MissingReplicas(addresses) => warn!(
                missing = addresses.join(", "),
                "the cluster has fewer voters than `peers` asks for: start the missing replicas, or shorten the list \
                 (docs/runbook.md#member-down)"
            ),
            Problem::TwoVoters => warn!(
                "the cluster has two voters, so it stops if either does: add a third, or demote one to a read \
                 replica"
            ),
        }
    }
}
