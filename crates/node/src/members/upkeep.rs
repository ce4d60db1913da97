//! Background tasks that complete membership changes, announce this member's addresses and detect its
//! removal.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::{ChangeMembers, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use quorate_config::discover;
use quorate_raft::{members::MemberStatus, types::StoredMembership, wire::JoinRequest};
use quorate_telemetry::{debug, info, warn};
use quorate_types::{Error, MemberChange, NodeId, mutant::Mutant};
use tokio::time::sleep;

use super::MembershipChanges;
use super::{Plan, in_progress, warnings::Warnings};
use crate::identity::join::{ask, follow_redirect};
use crate::ticker::Ticker;

/// How often the leader looks for a change to complete.
const COMPLETION_INTERVAL: Duration = Duration::from_millis(250);

/// The timeout for one step of a change, and for one request to another member.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay between attempts to announce this member's addresses.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// A member announces itself again after this long without confirmation from a quorum.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The number of failed announcements between warnings.
const ATTEMPTS_PER_REPORT: u32 = 20;

/// Completes changes that a previous leader started, and promotes new members. Does nothing while another
/// member is the leader, except that every member warns about what needs an operator.
pub async fn complete_changes(changes: Arc<MembershipChanges>, mut ticker: Ticker) -> ! {
    let mut warnings = Warnings::default();
    loop {
        warnings.update(&changes);
        changes.leave_moves_to_leader();

        // Note the applied index before the pause, so that a learner that keeps up has reached it afterwards.
        let committed = changes.state.view().applied.map(|at| at.index);
        if changes.has_steps_left() {
            sleep(COMPLETION_INTERVAL).await;
        } else {
            ticker.next(COMPLETION_INTERVAL).await;
        }

        if changes.leadership.leads()
            && let Err(error) = changes.complete_next(committed).await
        {
            debug!(%error, "cannot complete a membership change yet");
            warnings.note_refusal(&error);
        }
    }
}

impl MembershipChanges {
    /// Whether this member leads, and the voters are changing or some member does not vote.
    fn has_steps_left(&self) -> bool {
        let membership = self.leadership.membership();
        let is_settled =
            membership.get_joint_config().len() == 1 && membership.non_write_voter_ids().next().is_none();
        !is_settled && self.leadership.leads()
    }

    /// Takes the next step that is due, if there is one.
    ///
    /// A learner is promoted only if it has the entry `committed`, which was committed a moment ago. On a slow
    /// link, even a few missing entries can take minutes, and writes might have to wait for the new voter.
    async fn complete_next(&self, committed: Option<u64>) -> Result<(), Error> {
        let stored = self.applied_membership()?;
        let membership = stored.membership();
        let call = self.base.begin_internal(STEP_TIMEOUT);

        // A joint membership comes first, because no other change is possible until it is complete.
        if membership.get_joint_config().len() > 1 {
            let _changing = self.members.begin_change().ok_or_else(in_progress)?;
            return self.execute_plan(completion(&stored), &call).await.map(drop);
        }

        // A member that is elected during its own demotion completes the demotion, and openraft lets it remain
        // the leader. As a learner it cannot serve lease reads, so it hands over.
        if membership.non_write_voter_ids().any(|id| id == self.base.config.id) {
            return self.leadership.hand_over(None, call.deadline).await;
        }

        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_promotable = |id: &NodeId| {
            let matched = metrics.replication.as_ref().and_then(|matched| *matched.get(id)?);
            membership.get_node(id).is_some_and(|peer| self.deserves_vote(membership, peer))
                && matched.map(|at| at.index()) >= committed
                && self.leadership.is_caught_up(&metrics, *id, self.leadership.timeouts().answer())
        };

        // Promote the first learner that passes the checks. One that is refused must not hold up the others.
        let mut refused = Ok(());
        for id in membership.non_write_voter_ids().filter(is_promotable) {
            // This does not wait for another change, which could make the promotion wrong.
            let _changing = self.members.begin_change().ok_or_else(in_progress)?;
            match self.make_change(&MemberChange::Promote(id), false, &call).await {
                Ok(_) => {
                    info!(id, "a new member has caught up and is now a voter");
                    return Ok(());
                }
                Err(error) => refused = Err(error),
            }
        }
        refused
    }
}

/// Plans the second step of joint consensus, after which only the new voters count toward a quorum. A voter
/// that loses its vote stays in the cluster only if it was demoted to a read replica.
fn completion(stored: &StoredMembership) -> Plan {
    let membership = stored.membership();
    let voters = membership.get_joint_config().last().cloned().unwrap_or_default();
    let mut leaving = membership.voter_ids().filter(|id| !voters.contains(id));
    let keeps_demoted = leaving.all(|id| membership.get_node(&id).is_some_and(|peer| peer.is_replica));

    let change = Some(ChangeMembers::AddVoterIds([].into()));
    Plan { id: 0, change, voters, keeps_demoted, based_on: *stored.log_id() }
}

/// Announces this member's addresses to the cluster at every startup, in case they have changed or were
/// registered incorrectly.
///
/// The leader may be unable to reach this member at its old address. This member then does not know who
/// the leader is, so it sends the announcement to all of its peers. Their replies also reveal whether this
/// member has been removed. Raft does not notify a removed member, so the announcement is repeated whenever
/// contact is lost. It is also repeated whenever the membership has other addresses for this member.
pub async fn announce(changes: Arc<MembershipChanges>, mut ticker: Ticker) -> ! {
    loop {
        announce_until_accepted(&changes).await;

        let accepted = changes.base.env.now();
        let is_silent = || {
            let is_stale =
                changes.reads.staleness(&changes.state.view()).is_none_or(|age| age >= SILENCE_MAX);
            is_stale && changes.base.env.now().since(accepted) >= SILENCE_MAX
        };

        sleep(ANNOUNCE_INTERVAL).await;
        while !is_silent() && (!changes.is_listed_wrongly() || Mutant::WrongAddressAccepted.is_on()) {
            ticker.next(ANNOUNCE_INTERVAL).await;
        }
    }
}

async fn announce_until_accepted(changes: &MembershipChanges) {
    let member_id = changes.base.config.id;
    let own = changes.base.config.advertised();
    let request = JoinRequest {
        peer_addr: own.peer,
        client_addr: own.client,
        member_id,
        announcer: changes.process,
        ..JoinRequest::default()
    };

    let hints = Mutex::default();
    for attempt in 1.. {
        match changes.announce_once(&request, &hints).await {
            Ok(()) => return,
            Err(error) if attempt % ATTEMPTS_PER_REPORT == 0 => {
                warn!(%error, "the cluster has not confirmed this member's addresses yet");
            }
            Err(error) => debug!(%error, "the announcement was not accepted"),
        }

        changes.add_configured_hints(&hints).await;
        sleep(ANNOUNCE_INTERVAL).await;
    }
}

impl MembershipChanges {
    /// Adds the addresses from the settings at which other members may be found.
    async fn add_configured_hints(&self, hints: &Mutex<BTreeSet<String>>) {
        let config = &self.base.config;

        // If all members have moved, only the configuration has their addresses.
        let listed = self.leadership.membership();
        for (id, configured) in &config.members {
            let has_moved = listed.get_node(id).is_some_and(|peer| peer.peer_addr != configured.peer);
            if has_moved && *id != config.id && !config.peer_dial.contains_key(id) {
                hints.lock().insert(configured.peer.clone());
            }
        }

        // A peer that has moved refuses a call to its old address, even if `peer_dial` leads that call to it.
        let dialled = config.peer_dial.iter().filter(|(id, _)| **id != config.id);
        hints.lock().extend(dialled.map(|(_, address)| address.clone()));

        // Also try the join addresses: this member may know no peers yet, or all of them may have been
        // replaced.
        for listed in &config.join {
            match discover(&[listed]).await {
                Ok(addresses) => hints.lock().extend(addresses),
                Err(error) => debug!(%error, "cannot look up a join address"),
            }
        }
    }

    /// Announces this member to the leader, by way of all known peers and the addresses in `hints`.
    ///
    /// The replies list more addresses, which are added to `hints` for the next attempt. A voter that joined or
    /// moved while this member was down may need this member's new address to get elected.
    async fn announce_once(
        &self,
        request: &JoinRequest,
        hints: &Mutex<BTreeSet<String>>,
    ) -> Result<(), Error> {
        if self.leadership.leads() {
            let reply = self.join_member(request.clone()).await?;
            return follow_redirect(&self.peer_clients, reply, request).await.map(drop);
        }

        let mut others: Vec<_> =
            self.leadership.peer_addrs().into_iter().filter(|(id, _)| *id != self.base.config.id).collect();
        for hint in hints.lock().iter().filter(|hint| **hint != request.peer_addr) {
            if others.iter().all(|(_, address)| address != hint) {
                others.push((0, hint.clone()));
            }
        }

        let answers = others.iter().map(|(id, address)| async move {
            let reply = ask(&self.peer_clients, *id, address, request).await?;
            // Hints are dialled without an id, so `peer_dial` must be applied here.
            for (id, address) in &reply.peer_addrs {
                hints.lock().insert(self.base.config.peer_dial.get(id).unwrap_or(address).clone());
            }
            follow_redirect(&self.peer_clients, reply, request).await
        });

        let mut refused = Err(Error::NoLeader);
        for answer in join_all(answers).await {
            match answer {
                Ok(_) => return Ok(()),
                // The reason of a member that has answered says more than the silence of another.
                Err(_) if matches!(refused, Err(Error::ChangeRefused(_) | Error::Invalid(_))) => {}
                Err(error) => refused = Err(error),
            }
        }
        refused
    }
}

/// Tells the identity guard once this member has applied its removal. If the change never arrives here, the guard learns
/// of it from the other members.
pub async fn report_removal(changes: Arc<MembershipChanges>, mut ticker: Ticker) {
    while changes.members.status(changes.base.config.id) != MemberStatus::Removed {
        ticker.next(COMPLETION_INTERVAL).await;
    }
    changes.identity_monitor.note_removal();
}
