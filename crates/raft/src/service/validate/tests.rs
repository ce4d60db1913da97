//! Each table lists mutations of one valid message. The original message must pass, as must the
//! largest values that a member could ever see.

use pb::{LogId, entry::Payload};

use super::*;

const OWN_TERM: u64 = 3;
/// Validates messages from member 2.
const PEER: Validator = Validator { from: 2, own_term: OWN_TERM };

fn at(term: u64, index: u64) -> LogId {
    LogId { term, index }
}

fn blank(term: u64, index: u64) -> pb::Entry {
    pb::Entry { id: Some(at(term, index)), payload: Some(Payload::Blank(true)), ..pb::Entry::default() }
}

fn vote(committed: bool) -> Option<pb::Vote> {
    Some(pb::Vote { term: OWN_TERM, node_id: 2, committed })
}

fn membership() -> pb::Membership {
    let node = |id| pb::Node { id, ..pb::Node::default() };
    let configs = vec![pb::VoterSet { ids: vec![1, 2] }];
    pb::Membership { configs, nodes: vec![node(1), node(2)], ..pb::Membership::default() }
}

/// A change that makes a message invalid, and a substring of the expected error.
type Change<M> = (fn(&mut M), &'static str);

/// Checks that `valid` is accepted and that each change is rejected with the expected error.
fn refuses<M: Clone, A>(valid: &M, validate: impl Fn(M) -> Result<A, String>, changes: &[Change<M>]) {
    validate(valid.clone()).map(drop).expect("control: the unchanged message is valid");
    for (change, expected) in changes {
        let mut message = valid.clone();
        change(&mut message);
        let why = validate(message).map(drop).expect_err(expected);
        assert!(why.contains(expected), "{expected:?} is not in {why:?}");
    }
}

fn set(vote: &mut Option<pb::Vote>, change: impl FnOnce(&mut pb::Vote)) {
    if let Some(vote) = vote {
        change(vote);
    }
}

#[test]
fn invalid_vote_requests_are_refused() {
    let valid = pb::VoteRequest { vote: vote(false), last: Some(at(2, 9)), leadership_transfer: true };
    let changes: [Change<pb::VoteRequest>; 8] = [
        (|m| m.vote = None, "vote is missing"),
        (|m| set(&mut m.vote, |vote| vote.node_id = 3), "for member 3"),
        (|m| set(&mut m.vote, |vote| vote.committed = true), "must not claim to be elected"),
        (|m| set(&mut m.vote, |vote| vote.term = u64::MAX), "exceeds the maximum term"),
        (
            |m| set(&mut m.vote, |vote| vote.term = u64::MAX / 2),
            "at most 4294967296 ahead of this member's term, 3",
        ),
        (|m| set(&mut m.vote, |vote| vote.term += TERMS_AHEAD_MAX + 1), "at most 4294967296"),
        (|m| m.last = Some(at(2, u64::MAX)), "the maximum index"),
        (|m| m.last = Some(at(4, 9)), "later term"),
    ];
    refuses(&valid, |message| PEER.vote_request(message), &changes);
}

#[test]
fn a_member_can_rejoin_after_years_offline() {
    let long = TERMS_AHEAD_MAX;
    let returned = Validator { from: 2, own_term: 0 };
    let theirs = pb::AppendRequest {
        vote: Some(pb::Vote { term: long, node_id: 2, committed: true }),
        prev: Some(at(long, INDEX_MAX)),
        commit: Some(at(long, INDEX_MAX)),
        ..pb::AppendRequest::default()
    };
    returned.append(theirs).expect("a leader after many elections");
    let others = Validator { from: 2, own_term: long };
    let outdated = pb::VoteRequest { vote: vote(false), ..pb::VoteRequest::default() };
    others.vote_request(outdated).expect("Raft answers it with the newer vote");
}

#[test]
fn invalid_appends_are_refused() {
    let valid = pb::AppendRequest {
        majority_delay_us: None,
        is_notice: false,
        compared: Vec::new(),
        vote: vote(true),
        prev: Some(at(1, 7)),
        commit: Some(at(1, 7)),
        entries: vec![blank(1, 8), blank(3, 9)],
        acknowledged: Some(at(1, 8)),
    };
    let changes: [Change<pb::AppendRequest>; 14] = [
        (|m| set(&mut m.vote, |vote| vote.committed = false), "elected leader"),
        (|m| set(&mut m.vote, |vote| vote.node_id = 1), "for member 1"),
        (|m| set(&mut m.vote, |vote| vote.term = 2), "later term"),
        (|m| set(&mut m.vote, |vote| vote.term = 1 << 40), "at most"),
        (|m| drop(m.entries.remove(0)), "not consecutive"),
        (|m| m.prev = None, "not consecutive"),
        (|m| m.prev = Some(at(2, 7)), "terms decrease"),
        (|m| (m.prev, m.entries) = (Some(at(1, u64::MAX)), vec![]), "the maximum index"),
        (|m| m.commit = Some(at(3, u64::MAX)), "the maximum index"),
        (|m| m.commit = Some(at(4, 20)), "later term"),
        (|m| m.commit = Some(at(2, 7)), "the committed entry is entry 7 (term 2), which contradicts"),
        (|m| m.commit = Some(at(2, 20)), "contradicts entry 9 (term 3)"),
        (|m| m.acknowledged = Some(at(3, u64::MAX)), "the acknowledged entry is"),
        (|m| m.acknowledged = Some(at(2, 3)), "contradicts entry 7 (term 1)"),
    ];
    refuses(&valid, |message| PEER.append(message), &changes);
}

/// The leader's commit index can be beyond the end of the follower's log. The follower must not use it to
/// commit entries that arrive later.
#[test]
fn an_append_commits_at_most_its_own_entries() {
    let commit = |prev, entries: &[u64]| {
        let entries = entries.iter().map(|index| blank(3, *index)).collect();
        let request = pb::AppendRequest {
            majority_delay_us: None,
            is_notice: false,
            compared: Vec::new(),
            vote: vote(true),
            prev,
            commit: Some(at(3, 20)),
            entries,
            acknowledged: None,
        };
        PEER.append(request).expect("a valid request").leader_commit.map(|commit| commit.index())
    };
    assert_eq!(commit(Some(at(3, 7)), &[8, 9]), Some(9));
    assert_eq!(commit(Some(at(3, 7)), &[]), Some(7));
    assert_eq!(commit(Some(at(3, 30)), &[]), Some(20));
    assert_eq!(commit(None, &[]), None);
}

#[test]
fn invalid_snapshots_are_refused() {
    let valid = pb::SnapshotHead {
        vote: vote(true),
        last: Some(at(2, 20)),
        membership_id: Some(at(0, 0)),
        membership: Some(membership()),
        size: 1,
    };
    let changes: [Change<pb::SnapshotHead>; 9] = [
        (|m| m.last = None, "covers no log entries"),
        (|m| set(&mut m.vote, |vote| vote.committed = false), "elected leader"),
        (|m| set(&mut m.vote, |vote| vote.node_id = 1), "for member 1"),
        (|m| m.last = Some(at(4, 20)), "later term"),
        (|m| m.last = Some(at(3, u64::MAX)), "the maximum index"),
        (|m| m.last = Some(at(3, 10)), "contradicts entry 10 (term 2)"),
        (|m| m.membership = None, "membership is missing"),
        (|m| m.membership = Some(pb::Membership::default()), "no valid membership"),
        (|m| m.membership_id = Some(at(2, 21)), "no valid membership"),
    ];
    let applied = Some(RaftLogId::new_term_index(2, 10));
    refuses(&valid, |head| PEER.snapshot(head, applied), &changes);
}

#[test]
fn invalid_leadership_transfers_are_refused() {
    let valid = pb::TransferRequest { from: vote(true), to: 1, last: Some(at(3, 9)) };
    let changes: [Change<pb::TransferRequest>; 5] = [
        (|m| set(&mut m.from, |vote| vote.committed = false), "elected leader"),
        (|m| set(&mut m.from, |vote| vote.node_id = 3), "for member 3"),
        (|m| set(&mut m.from, |vote| vote.term = 1 << 40), "at most"),
        (|m| m.last = Some(at(4, 9)), "later term"),
        (|m| m.last = Some(at(3, u64::MAX)), "the maximum index"),
    ];
    refuses(&valid, |message| PEER.transfer(message), &changes);
}
