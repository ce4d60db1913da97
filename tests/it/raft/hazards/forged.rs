//! Tests messages that carry valid ids but that no correct member would send. The receiver must refuse each
//! one with a reason, leave its state unchanged and keep running.

use std::time::Duration;

use futures::stream;
use quorate_raft::wire::{self as pb, snapshot_chunk::Part};
use tonic::{Code, Response, Status};

use super::snapshots::PeerCaller;
use crate::support::members::Members;
use crate::support::{SOON, eventually};

const GREATEST: u64 = u64::MAX;

/// A forged message. The variant selects the RPC that delivers it.
enum Forged {
    Vote(pb::VoteRequest),
    PreVote(pb::VoteRequest),
    Append(pb::AppendRequest),
    Snapshot(pb::SnapshotHead),
    Transfer(pb::TransferRequest),
    Found(pb::FoundRequest),
}

impl PeerCaller {
    async fn forge(&self, message: Forged) -> Result<(), Status> {
        let mut client = self.client.clone();
        match message {
            Forged::Vote(vote) => client.vote(self.request(vote)).await.map(drop),
            Forged::PreVote(vote) => client.pre_vote(self.request(vote)).await.map(drop),
            Forged::Append(append) => {
                let answers = client.append(self.request(stream::iter([append]))).await;
                answers.map(Response::into_inner)?.message().await.map(drop)
            }
            Forged::Snapshot(head) => {
                let chunk = pb::SnapshotChunk { part: Some(Part::Head(head)) };
                client.snapshot(self.request(stream::iter([chunk]))).await.map(drop)
            }
            Forged::Transfer(transfer) => client.transfer_leader(self.request(transfer)).await.map(drop),
            Forged::Found(found) => client.found(self.request(found)).await.map(drop),
        }
    }
}

/// Returns forged messages from member 2, each with a substring of the expected error. The receiver
/// is in `term`, and its log ends at `index`.
fn forged(term: u64, index: u64) -> Vec<(Forged, &'static str)> {
    let vote = |term, committed| Some(pb::Vote { term, node_id: 2, committed });
    let of_another = |committed| Some(pb::Vote { term, node_id: 3, committed });
    let greatest = Some(pb::LogId { term: GREATEST, index: GREATEST });
    let far = Some(pb::LogId { term, index: GREATEST });
    let campaign = |vote, last| pb::VoteRequest { vote, last, leadership_transfer: true };
    let append = pb::AppendRequest { vote: vote(term, true), ..pb::AppendRequest::default() };
    let beyond = Some(pb::LogId { term, index: index + 1000 });
    let head = pb::SnapshotHead {
        vote: vote(term, true),
        last: beyond,
        membership: Some(pb::Membership::default()),
        ..pb::SnapshotHead::default()
    };
    let transfer = pb::TransferRequest { from: vote(term, true), to: 1, last: beyond };
    vec![
        (Forged::Vote(campaign(vote(GREATEST, false), greatest)), "exceeds the maximum term"),
        (Forged::Vote(campaign(vote(GREATEST / 2, false), greatest)), "ahead of this member"),
        (Forged::Vote(campaign(vote(term + 1, false), far)), "the maximum index"),
        (Forged::Vote(campaign(vote(term + 1, true), None)), "claim to be elected"),
        (Forged::Vote(campaign(of_another(false), None)), "for member 3"),
        (Forged::PreVote(campaign(vote(GREATEST, false), greatest)), "exceeds the maximum term"),
        (
            Forged::Append(pb::AppendRequest { vote: vote(GREATEST, true), ..append.clone() }),
            "exceeds the maximum term",
        ),
        (Forged::Append(pb::AppendRequest { vote: of_another(true), ..append.clone() }), "for member 3"),
        (Forged::Append(pb::AppendRequest { commit: far, ..append.clone() }), "the maximum index"),
        (
            Forged::Snapshot(pb::SnapshotHead { vote: vote(GREATEST, true), ..head.clone() }),
            "exceeds the maximum term",
        ),
        (Forged::Snapshot(head), "no valid membership"),
        (Forged::Transfer(pb::TransferRequest { last: far, ..transfer }), "the maximum index"),
        (Forged::Transfer(pb::TransferRequest { from: of_another(true), ..transfer }), "for member 3"),
        (Forged::Found(pb::FoundRequest { cluster_id: 1, members: vec![] }), "cannot found the cluster"),
        // This one comes last, because the receiver then rejects member 2 as a leader until it has asked that member.
        (Forged::Append(pb::AppendRequest { acknowledged: beyond, ..append }), "lacks entries"),
    ]
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_forged_message_is_refused_and_changes_nothing() {
    // The timeouts are longer because an election on a loaded machine would also raise the term.
    let mut members = Members::on_idle_time(|config| {
        config.election_timeout_min = Duration::from_secs(3);
        config.election_timeout_max = Duration::from_secs(4);
    })
    .await;
    // Wait until each member knows that its log is complete. Before that, a member would believe the forged
    // claim that it has lost acknowledged entries, and would stop.
    let (started, proof_after) = (tokio::time::Instant::now(), members.config(1).election_timeout_max);
    for to in [1, 3] {
        eventually("a late enough message from the leader", SOON, async || {
            let (running, age) = (started.elapsed(), members.node(to).status().await.leader_contact_age);
            age.filter(|age| running > proof_after + *age).ok_or(format!("{age:?}"))
        })
        .await;
        let (term, last) = (members.node(to).header("").term, members.node(to).status().await.last_log_index);
        let caller = members.caller(2, to).await;
        for (message, expected) in forged(term, last) {
            let refused = caller.forge(message).await.expect_err(expected);
            assert!(refused.message().contains(expected), "{expected:?} is not in {refused:?}");
        }
        assert_eq!(members.node(to).header("").term, term, "a refused message raised the term");
        members.put(to, "k").await.expect("the member serves writes");
    }

    // Only the leader of the term gets as far as the check of what a member has acknowledged.
    let term = members.node(3).header("").term;
    let index = members.node(3).status().await.last_log_index + 1000;
    let leader = members.caller(1, 3).await;
    let vote = Some(pb::Vote { term, node_id: 1, committed: true });
    let claim =
        pb::AppendRequest { vote, acknowledged: Some(pb::LogId { term, index }), ..Default::default() };
    let refused = leader.forge(Forged::Append(claim)).await.expect_err("a false claim");
    assert!(refused.message().contains("never acknowledged"), "{refused:?}");

    let mut non_member = members.caller(2, 1).await;
    non_member.envelope.from = 9;
    let vote = pb::Vote { term: 100, node_id: 9, committed: false };
    let campaign = pb::VoteRequest { vote: Some(vote), last: None, leadership_transfer: true };
    let refused = non_member.forge(Forged::Vote(campaign)).await.expect_err("the sender is not a member");
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");

    // Votes are persisted, so check that no forged vote resurfaces after a restart.
    members.stop_all().await;
    for id in 1..=3 {
        members.restart(id, |_| ()).await.expect("a restart");
    }
    let put = async || members.put(1, "after").await.map_err(|error| error.to_string());
    eventually("a write after a restart of all members", SOON, put).await;
}
