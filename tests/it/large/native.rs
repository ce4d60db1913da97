//! Quorate's own API, through a client and on an embedded node.

use futures::{TryStreamExt, future::try_join_all};
use quorate::{Client, Compare, Delete, Op, OpResult, Txn, Watch, WatchUpdate};
use quorate_client::{
    api::{KvApi, WatchApi},
    pb::v1::{self, kv_client::KvClient},
};

use super::*;
use crate::support::embedded;

async fn delete_with_previous_pairs(store: &(impl KvApi + WatchApi)) {
    let mut watch = store.watch_with(Watch { prev_kv: true, ..Watch::new(directory()) }).await.unwrap();
    let deleted = store.delete_with(Delete { keys: directory(), prev_kv: true }, patiently()).await.unwrap();
    assert_is_directory(deleted.result.prev_kvs.iter().map(|kv| (&kv.key, &kv.value)));
    let events = loop {
        match watch.try_next().await.unwrap().unwrap() {
            WatchUpdate::Events { header, events } if header.revision == deleted.header.revision => {
                break events;
            }
            _ => {}
        }
    };
    assert_is_directory(events.iter().map(|event| (&event.kv.key, &event.prev_kv.as_ref().unwrap().value)));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_deletes_a_large_directory_in_one_revision() {
    delete_with_previous_pairs(&filled(1).await.client()).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_follower_deletes_a_large_directory_in_one_revision() {
    let cluster = filled(3).await;
    delete_with_previous_pairs(&follower(&cluster).await).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn lists_that_arrive_together_wait_for_memory() {
    let cluster = filled(1).await;
    let kv = KvClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
    let list = async |_| {
        let query = Some(quorate::Range::new(directory()).into());
        kv.clone().range(v1::RangeRequest { query, consistency: None }).await
    };
    for page in try_join_all((0..12).map(list)).await.unwrap() {
        assert!(page.get_ref().more && page.get_ref().kvs.len() > 200);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_only_reads_adds_nothing_to_the_log() {
    let cluster = embedded::start(1).await.unwrap();
    let (client, node): (Client, _) = (cluster.client(), cluster.node(1));
    client.put("a", "1").await.unwrap();
    let txn =
        Txn { compares: vec![Compare::value("a", "1")], then_ops: vec![Op::get("a")], else_ops: Vec::new() };
    let before = node.status().await.last_log_index;
    for _ in 0..20 {
        let remote = client.txn_with(txn.clone(), patiently()).await.unwrap().result;
        assert!(matches!(&remote.results[..], [OpResult::Range(range)] if range.kvs[0].value == "1"));
        assert_eq!(node.txn_with(txn.clone(), patiently()).await.unwrap().result, remote);
    }
    // The member adds a few entries of its own.
    assert!(node.status().await.last_log_index < before + 20);
}
