//! Elections: one leader at a time, its value, and its observers.

use std::time::Duration;

use futures::StreamExt;
use quorate::Node;
use quorate_client::api::KvApi;
use quorate_client::recipes::{
    Leadership, LockOptions, Recipes,
    election::{self, LeaderStream},
};
use quorate_types::{CallOptions, ElectionLeader, Error, Revision};

use super::fixture::Nodes;
use crate::support::locks::WithOptions;
use crate::support::{NEVER, SOON};

fn candidate(value: &str) -> LockOptions {
    LockOptions { ttl: NEVER, value: value.to_owned().into(), ..LockOptions::new("election") }
}

async fn elected(node: &Node, value: &str) -> Leadership<Node> {
    tokio::time::timeout(SOON, node.campaign(candidate(value))).await.expect("no timeout").expect("elected")
}

/// Reads the current leader.
async fn leader_at(node: &Node) -> ElectionLeader {
    election::leader(node, &"election".into(), CallOptions::default()).await.expect("an answer")
}

/// Waits for an observer's next change. Returns the leader's value and token, and the revision from which to
/// resume.
async fn next(leaders: &mut LeaderStream) -> (Option<(String, Revision)>, Revision) {
    let change = tokio::time::timeout(SOON, leaders.next()).await.expect("a change in time");
    let ElectionLeader { header, leader } = change.expect("the stream is open").expect("no error");
    let leader = leader.map(|kv| (String::from_utf8_lossy(&kv.value).into_owned(), kv.create_revision));
    (leader, header.revision)
}

#[tokio::test]
async fn an_observer_gets_each_change_once_in_order_and_can_resume_at_any_point() {
    let nodes = Nodes::three().await;
    let mut leaders = nodes.node(2).observe("election", 0).await.expect("observed");
    assert_eq!(next(&mut leaders).await.0, None);

    let first = elected(nodes.node(0), "a").await;
    let other = nodes.node(1).clone();
    let second = tokio::spawn(async move { elected(&other, "b").await });
    crate::support::eventually("the second candidate waits", SOON, async || {
        let candidates = nodes.pairs("election/").await.len();
        if candidates == 2 { Ok(()) } else { Err(format!("{candidates}")) }
    })
    .await;
    first.proclaim("a2").await.expect("the candidate is leader");
    first.proclaim("a2").await.expect("the candidate is leader");
    let (token, guard) = (first.token(), first.guard());
    first.resign().await.expect("the candidate is leader");
    let second = second.await.expect("no panic");
    let leader = leader_at(nodes.node(0)).await.leader.expect("a leader");
    assert_eq!((&leader.value[..], leader.create_revision), (&b"b"[..], second.token()));
    let late = election::proclaim(nodes.node(1), guard, "late".into(), CallOptions::default());
    assert!(
        matches!(late.await, Err(Error::LockLost { current_token, .. }) if current_token == second.token())
    );
    let epoch = second.token();
    second.resign().await.expect("the candidate is leader");

    let mut changes = Vec::new();
    for _ in 0..4 {
        changes.push(next(&mut leaders).await);
    }
    let expected =
        [Some(("a".to_owned(), token)), Some(("a2".to_owned(), token)), Some(("b".to_owned(), epoch)), None];
    assert_eq!(changes.iter().map(|(leader, _)| leader.clone()).collect::<Vec<_>>(), expected);
    for (at, (_, revision)) in changes.iter().enumerate() {
        let mut resumed = nodes.node(at).observe("election", *revision).await.expect("resumed");
        for rest in &changes[at + 1..] {
            assert_eq!(&next(&mut resumed).await, rest);
        }
        let quiet = tokio::time::timeout(Duration::from_millis(100), resumed.next()).await;
        assert!(quiet.is_err(), "the observer must receive no change twice");
    }
}

#[tokio::test]
async fn a_proclaimed_value_is_deleted_with_the_leaders_lease() {
    let nodes = Nodes::three().await;
    let leader = elected(nodes.node(0), "v").await;
    leader.proclaim("w").await.expect("the candidate is leader");
    nodes.revoke(leader.lease()).await;
    assert_eq!(leader_at(nodes.node(1)).await.leader, None);
    assert!(matches!(leader.proclaim("x").await, Err(Error::LockLost { current_token: 0, .. })));
    assert!(nodes.pairs("election").await.is_empty());
}

#[tokio::test]
async fn observing_from_a_compacted_or_future_revision_is_refused() {
    let nodes = Nodes::three().await;
    let leader = elected(nodes.node(0), "v").await;
    leader.proclaim("w").await.expect("the candidate is leader");
    let revision = leader_at(nodes.node(0)).await.header.revision;
    nodes.node(0).compact(revision, CallOptions::default()).await.expect("compacted");
    let past = nodes.node(0).observe("election", 1).await.map(drop);
    assert!(matches!(past, Err(Error::Compacted { .. })), "{past:?}");
    let future = nodes.node(0).observe("election", revision + 1000).await.map(drop);
    assert!(matches!(future, Err(Error::FutureRevision { .. })), "{future:?}");
}
