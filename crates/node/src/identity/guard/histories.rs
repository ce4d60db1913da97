//! Compares this member's log with those of the leaders that it meets.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use futures::future::join_all;
use quorate_identity::{Answer, Target};
use quorate_raft::{peer_clients::PeerClient, service::other_history, wire::IdentifyRequest};
use quorate_telemetry::warn;
use quorate_types::{Error, LogId, NodeId, Revision};
use tokio::time::timeout;

use super::IdentityGuard;
use crate::identity::calls::{Via, answer, answers};

/// How long a sole voter postpones its campaign for another leader. Each step renews or ends that, so this time only has to
/// outlast a slow disk between two steps.
const HOLD_BACK: Duration = Duration::from_secs(600);

impl IdentityGuard {
    /// Asks a target. The answer of a leader of this cluster says whether it lacks entries that this member has committed.
    pub(super) async fn ask_and_compare(&self, target: &Target) -> BTreeMap<String, Result<Answer, String>> {
        // The leader's description need not include what is committed during the call.
        let before = if self.leadership.is_only_voter() {
            self.log.commitment_of_sole_voter()
        } else {
            self.log.commitment()
        };
        let replies = self.calls.comparing(before.index()).ask(target).await;

        // A fork can report a removal too, so a report counts only together with the answer that shows whose it is.
        let was_called_removed = *self.peer_clients.removal().borrow();
        let reports_removal = match target {
            Target::Member(id, address) | Target::InPlaceOf(id, address) if was_called_removed => {
                self.calls.reports_removal(*id, address).await
            }
            _ => false,
        };

        answers(replies, |reply| {
            let log = reply.leader_log.as_ref().filter(|_| reply.cluster_id == self.base.cluster_id);
            let lacks_commits = log.is_some_and(|log| self.log.is_missing_in(log, before));

            let mut answer = Answer { reports_removal, ..answer(reply) };
            if let Some(leader) = &mut answer.leader {
                leader.lacks_commits = lacks_commits;
            }
            answer
        })
    }

    /// Keeps a sole voter from campaigning while another member leads its cluster.
    ///
    /// The postponement ends when that leader's first call raises the term. From then on, Raft waits for an election timeout
    /// like any follower, and the next step postpones the campaign again.
    pub(super) fn hold_back_beside_leader(&self) {
        let leader = self.own_identity.record.lock().leader_of_sole_voter().map(|(id, at)| (id, at.clone()));
        let has_held_back = self.holds_back.swap(leader.is_some(), Relaxed);

        let Some((leader, addr)) = leader else {
            if has_held_back {
                self.leadership.postpone_campaign(Duration::ZERO);
            }
            return;
        };
        self.leadership.postpone_campaign(HOLD_BACK);

        if !has_held_back {
            warn!(
                leader,
                addr,
                "another member leads, although this member's data makes it the only voter, as after a disk snapshot has \
                 booted. Unless this member becomes ready, run `quorate set-aside` here (docs/runbook.md#wiped-voter)"
            );
        }
    }

    /// Fails if the leader `id` answers that it lacks entries which this member has committed.
    pub async fn compare_log(&self, id: NodeId, address: &str) -> Result<(), Error> {
        let target = Target::Member(id, address.to_owned());
        let asking = timeout(self.leadership.timeouts().first_answers(), self.ask_and_compare(&target));
        let answers = asking.await.unwrap_or_default();

        let mut leaders = answers.into_values().flatten().filter_map(|answer| answer.leader);
        let Some(leader) = leaders.find(|leader| leader.lacks_commits) else { return Ok(()) };

        self.note_contradiction(id, address, leader.term);
        Err(other_history(id))
    }

    /// Notes that the leader `id` has tried to overwrite entries that this member has committed.
    pub fn note_contradiction(&self, id: NodeId, address: &str, term: u64) {
        self.own_identity.record.lock().observe_contradiction(id, address, term);
        self.own_identity.news.notify_one();
    }

    pub fn note_member_ahead(&self, id: NodeId, revision: Revision) {
        self.own_identity.record.lock().observe_member_ahead(id, revision);
        self.own_identity.news.notify_one();
    }

    pub fn milestones(&self) -> Vec<LogId> {
        let record = self.own_identity.record.lock();
        record.memory().milestones.iter().map(|&(term, index)| LogId { term, index }).collect()
    }

    /// Tells the other members that they have lost writes, so that they raise an alert.
    pub(super) async fn report_lost_writes(&self) {
        let request =
            IdentifyRequest { lost_revision: Some(self.state.view().revision), ..IdentifyRequest::default() };

        // A sole voter has no other members, and an old membership has too few. The ids may differ too, so each address
        // gets a connection of its own.
        let mut recipients = self.own_identity.record.lock().voters_of_winning_forks();
        recipients.extend(self.other_members());

        let reports = recipients.iter().map(|(id, address)| async move {
            let report = async move |mut client: PeerClient| client.identify(request).await;
            self.calls_anywhere().call(Via::Member(*id), address, report).await
        });
        let _ = timeout(self.leadership.timeouts().first_answers(), join_all(reports)).await;
    }
}
