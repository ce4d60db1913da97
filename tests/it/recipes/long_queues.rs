//! Tests that lock and election calls read only the part of a long queue that they need.

use bytes::Bytes;
use futures::StreamExt;
use quorate_client::{
    api::KvApi,
    recipes::{election, lock},
};
use quorate_types::{CallOptions, Delete, KeyRange, LockKey, LockMode, LockProgress, Put};

use super::{
    faulty::Faulty,
    fixture::{LONG, Nodes, acquire_of},
};
use crate::support::SOON;

fn key_of(session: u64) -> Bytes {
    LockKey { name: "long".into(), session, mode: LockMode::Exclusive }.encode()
}

/// Creates the keys in order. Each key stores its own name as its value.
async fn create(store: &Faulty, keys: impl IntoIterator<Item = Bytes>) {
    for key in keys {
        let put = Put { key: key.clone(), value: key, lease: 0, prev_kv: false };
        store.put_with(put, CallOptions::default()).await.expect("written");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_observer_reads_only_the_leaders_and_skips_none() {
    let nodes = Nodes::three().await;
    let store = Faulty::new(nodes.node(0));
    create(&store, (1..=10).map(key_of)).await;
    let mut leaders =
        election::observe(&store, &"long".into(), 0, CallOptions::default()).await.expect("observed");
    for session in [2, 1, 3] {
        let delete = Delete { keys: KeyRange::key(key_of(session)), prev_kv: false };
        store.delete_with(delete, CallOptions::default()).await.expect("deleted");
    }
    for session in [1, 3, 4] {
        let change = tokio::time::timeout(SOON, leaders.next()).await.expect("in time").expect("a change");
        assert_eq!(change.expect("no error").leader.expect("a leader").value, key_of(session));
    }
    assert_eq!(store.keys_read(), 3);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_older_foreign_key_does_not_hide_the_leader() {
    let nodes = Nodes::three().await;
    let store = Faulty::new(nodes.node(0));
    create(&store, [Bytes::from("long/config"), key_of(2), key_of(1)]).await;
    let found = election::leader(&store, &"long".into(), CallOptions::default()).await.expect("an answer");
    assert_eq!(found.leader.expect("a leader").value, key_of(2));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn try_acquire_reads_part_of_a_long_queue_and_recognizes_the_holder() {
    let nodes = Nodes::three().await;
    let store = Faulty::new(nodes.node(0));
    let (holder, other) = (nodes.lease(LONG).await, nodes.lease(LONG).await);
    let token_of = async |session: u64| {
        let request = acquire_of("long", session, LockMode::Exclusive);
        let (_, held) = lock::try_acquire(&store, request, CallOptions::default()).await.expect("an answer");
        held.map(|held| held.fencing_token)
    };
    let token = token_of(holder).await.expect("the lock is free");
    create(&store, (1000..1070).map(key_of)).await;
    let before = store.keys_read();
    assert_eq!(token_of(other).await, None);
    assert_eq!(store.keys_read() - before, 64);
    assert_eq!(token_of(holder).await, Some(token));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_exclusive_waiter_reads_only_a_few_entries_and_knows_its_position() {
    let nodes = Nodes::three().await;
    let store = Faulty::new(nodes.node(0));
    create(&store, (1..=20).map(key_of)).await;
    let request = acquire_of("long", nodes.lease(LONG).await, LockMode::Exclusive);
    let mut waiter = lock::acquire(&store, request, CallOptions::default()).await.expect("an entry");
    assert!(matches!(waiter.next().await, Ok(LockProgress::Queued { position: 20, .. })));
    assert_eq!(store.keys_read(), 8);
}
