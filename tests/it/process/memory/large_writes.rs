//! A member with default settings and a full index survives every write whose cost depends on its data. It also
//! survives applying that write again after a crash.

use base64::{Engine, prelude::BASE64_STANDARD};
use quorate::{Delete, Grant, KvApi, LeaseApi};
use serde_json::json;

use super::{small::Small, *};
use crate::support::{NEVER, eventually, http, load::connect};

const MEMORY_MIB: u64 = 256;

/// Long keys fill the index quickly.
const KEY_BYTES: usize = 2000;

/// The number of keys that fill the index, which may take a quarter of the memory beyond 100 MiB.
const KEYS: usize = (39 << 20) / (KEY_BYTES + 88) - 200;

/// Kills the member, and lets it apply its whole log again. Expects `keys` keys before and afterwards.
async fn expect_after_replay(mut small: Small, keys: usize) {
    assert_eq!(count(&connect(&small.cluster)).await, keys);
    small.replay().await;
    assert_eq!(count(&connect(&small.cluster)).await, keys);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_delete_of_all_keys_in_a_session_and_its_compaction() {
    let Some(small) = Small::start(MEMORY_MIB).await else { return };
    let client = connect(&small.cluster);
    load(&client, KEYS, KEY_BYTES, 0).await;

    let deleted = client.delete(KeyRange::prefix(PREFIX)).timeout(SOON).await.unwrap();
    assert_eq!(deleted.result.deleted, KEYS as u64);

    client.compact(deleted.header.revision, patiently()).await.unwrap();
    eventually("the index is empty", 2 * SOON, async || {
        let status = client.status(small.cluster.client_addr(1), patiently()).await.unwrap();
        if status.index_bytes == 0 { Ok(()) } else { Err(format!("{} bytes", status.index_bytes)) }
    })
    .await;
    expect_after_replay(small, 0).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_delete_that_returns_previous_values() {
    let Some(small) = Small::start(MEMORY_MIB).await else { return };
    let client = connect(&small.cluster);
    load(&client, KEYS, KEY_BYTES, 0).await;

    let delete = Delete { keys: KeyRange::prefix(PREFIX), prev_kv: true };
    assert_eq!(client.delete_with(delete, patiently()).await.unwrap().result.prev_kvs.len(), KEYS);
    expect_after_replay(small, 0).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_with_many_deletes() {
    let Some(small) = Small::start(MEMORY_MIB).await else { return };
    let client = connect(&small.cluster);
    load(&client, KEYS, KEY_BYTES, 0).await;

    let part = |first| KeyRange::interval(key(first, KEY_BYTES), Some(key(first + 200, KEY_BYTES).into()));
    let txn = (0..KEYS).step_by(200).fold(client.txn(), |txn, first| txn.then(Op::delete(part(first))));
    txn.timeout(SOON).await.unwrap();
    expect_after_replay(small, 0).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_copies_as_many_values_as_it_may() {
    let Some(small) = Small::start(MEMORY_MIB).await else { return };
    let client = connect(&small.cluster);
    let large = |number| format!("large/{number}");
    for number in 0..64 {
        client.put(large(number), vec![1; 1 << 20]).timeout(SOON).await.unwrap();
    }
    load(&client, KEYS, KEY_BYTES, 0).await;

    let copy = |number| json!({ "request_put": { "key": BASE64_STANDARD.encode(large(number)), "ignore_value": true } });
    for (values, is_accepted) in [(64, false), (5, false), (4, true)] {
        let txn = json!({ "success": Vec::from_iter((0..values).map(copy)) });
        let (status, answer) =
            http::gateway(small.cluster.client_addr(1), "kv/txn", &txn.to_string()).await.unwrap();
        assert_eq!(
            (status == 200, !answer.contains("must be split up")),
            (is_accepted, is_accepted),
            "{answer}"
        );
    }
    expect_after_replay(small, KEYS).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_lease_with_all_keys() {
    let Some(small) = Small::start(MEMORY_MIB).await else { return };
    let client = connect(&small.cluster);
    let lease =
        client.grant(Grant { id: 0, ttl: NEVER, session: false }, patiently()).await.unwrap().result.id;
    // The index has a second copy of each key that is on a lease.
    load(&client, KEYS / 2, KEY_BYTES, lease).await;

    assert_eq!(client.revoke(lease, patiently()).await.unwrap().result.deleted, KEYS as u64 / 2);
    expect_after_replay(small, 0).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn many_clients_that_put_large_values() {
    let Some(small) = Small::start(192).await else { return };
    load(&connect(&small.cluster), KEYS / 2, KEY_BYTES, 0).await;

    let puts = "bench put --value-size 1000000 --keys 20 --clients 64 --duration 6s --warmup 0s";
    small.cluster.cli(&Vec::from_iter(puts.split(' ')));
    assert_eq!(count(&connect(&small.cluster)).await, KEYS / 2);
}
