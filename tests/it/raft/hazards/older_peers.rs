//! A member rejects a peer that omits what the previous release always sends, and requires nothing else.

use futures::stream;
use quorate_raft::{
    envelope::{ADVERTISED, DIALLED, PROCESS},
    wire as pb,
};
use tonic::{Request, Status};

use super::unsynced::{Follower, UNLISTED_LEADER};

fn without<T>(header: &str, mut request: Request<T>) -> Request<T> {
    request.metadata_mut().remove(header).expect("the header is set");
    request
}

fn is_too_old<T>(answer: Result<T, Status>) -> bool {
    answer.is_err_and(|status| status.message().contains("docs/upgrade.md#supported-upgrades"))
}

#[tokio::test]
async fn a_call_that_names_no_dialled_address_is_rejected() {
    let follower = Follower::start().await;
    let peer = follower.peer(2);
    let mut client = peer.client.clone();

    // These calls are admitted in four different ways.
    let identify = || peer.request(pb::IdentifyRequest::default());
    let join = || peer.request(pb::JoinRequest::default());
    let locate = || peer.request(pb::LocateRequest::default());
    let recall = || peer.request(pb::RecallRequest {});

    assert!(is_too_old(client.identify(without(DIALLED, identify())).await));
    assert!(is_too_old(client.join(without(DIALLED, join())).await));
    assert!(is_too_old(client.locate(without(DIALLED, locate())).await));
    assert!(is_too_old(client.recall_lease(without(DIALLED, recall())).await));

    // A starting or joining member names neither its process nor its own address.
    client.identify(without(PROCESS, without(ADVERTISED, identify()))).await.expect("an identity");
    client.recall_lease(without(PROCESS, without(ADVERTISED, recall()))).await.expect("a recall");
    assert!(!is_too_old(client.join(without(PROCESS, without(ADVERTISED, join()))).await));
    assert!(!is_too_old(client.locate(without(PROCESS, without(ADVERTISED, locate()))).await));
}

#[tokio::test]
async fn a_call_that_counts_toward_a_quorum_must_name_its_process() {
    let follower = Follower::start().await;
    let mut peer = follower.peer(2);
    let mut client = peer.client.clone();

    let borrow = || peer.request(pb::BorrowRequest::default());
    client.borrow_lease(borrow()).await.expect("the member's own process");
    assert!(is_too_old(client.borrow_lease(without(PROCESS, borrow())).await));
    assert!(is_too_old(client.vote(without(PROCESS, peer.request(pb::VoteRequest::default()))).await));

    // A link on which no process has answered yet also has the number 0.
    peer.process = 0;
    assert!(is_too_old(peer.ask_for_vote(true, false).await));
}

#[tokio::test]
async fn a_leader_need_not_advertise_an_address_but_is_checked_anyway() {
    let follower = Follower::start().await;
    let confirm_for = async |leader| {
        let peer = follower.peer(leader);
        let request = without(ADVERTISED, peer.request(stream::empty()));
        peer.client.clone().confirm(request).await.map(drop)
    };

    confirm_for(2).await.expect("a leader without an address");
    let rejected = confirm_for(UNLISTED_LEADER).await.expect_err("the check of the leader must run");
    assert!(rejected.message().contains("is not listed"), "{rejected}");
}
