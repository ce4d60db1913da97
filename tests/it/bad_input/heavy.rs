//! Tests requests that touch enough keys to block all other traffic. If such a request is
//! truncated or executed in steps, the response says so.

use quorate_types::{KeyRange, LeaseId, Level, Op, Put, Range, Txn};

use crate::support::cluster::{Cluster, Spec};

/// More keys than one step of a lease's end deletes.
const MANY: usize = 10_001;

const TXN_OPS: usize = 1000;

const PATIENTLY: &str = "--timeout=60s";

async fn member() -> Cluster {
    let flags = ["--txn-ops-max", &TXN_OPS.to_string()].map(str::to_owned).to_vec();
    Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await
}

/// Writes keys in large transactions.
async fn fill(cluster: &Cluster, keys: impl Iterator<Item = String>, lease: LeaseId) {
    let put = |key: String| Op::Put(Put { key: key.into(), lease, ..Put::default() });
    let puts: Vec<Op> = keys.map(put).collect();
    for part in puts.chunks(TXN_OPS) {
        let txn = Txn { then_ops: part.to_vec(), ..Txn::default() };
        cluster.node(1).txn(txn.into()).await.expect("a transaction");
    }
}

fn short_keys() -> impl Iterator<Item = String> {
    (0..MANY).map(|number| format!("k/{number:05}"))
}

async fn count(cluster: &Cluster) -> u64 {
    let keys = Range { count_only: true, ..Range::new(KeyRange::prefix("k/")) };
    cluster.node(1).range(keys, Level::Linearizable).await.expect("a read").result.count
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_deletes_many_keys_in_one_revision_and_says_when_a_list_is_cut() {
    let cluster = member().await;
    fill(&cluster, short_keys(), 0).await;

    let get =
        |options: &[&str]| cluster.cli(&[&["get", "k/", "--prefix", PATIENTLY], options].concat()).expect(0);
    let whole = get(&[]);
    assert_eq!((whole.stdout.lines().count(), &*whole.stderr), (MANY, ""));

    // A member returns one page, even if the limit is higher.
    for form in ["simple", "table"] {
        let listed = get(&["--limit", "20000", "-o", form]);
        assert!(listed.stderr.contains("showing 10000 of 10001 pairs"), "{form}: {}", listed.stderr);
    }
    assert_eq!(get(&["--limit", "20000", "-o", "json"]).json()["more"], true);

    let read = cluster.cli(&["txn", "then get prefix k/", PATIENTLY]).expect(0);
    assert!(read.stdout.starts_with("succeeded, revision 12\nget: 10001 found\n"), "{}", read.stderr);
    let deleted = cluster.cli(&["del", "k/", "--prefix", "--prev-kv", PATIENTLY]).expect(0);
    assert_eq!(deleted.stdout.lines().next(), Some("10001 deleted, revision 13"));
    assert_eq!(deleted.stdout.lines().count(), 1 + MANY);
    assert_eq!(count(&cluster).await, 0);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_with_many_keys_is_fully_revoked() {
    let cluster = member().await;
    let lease = cluster.cli(&["lease", "grant", "--ttl", "1h"]).expect(0).stdout.trim().to_owned();
    fill(&cluster, short_keys(), lease.parse().expect("an id")).await;
    let revoked = cluster.cli(&["lease", "revoke", &lease]).expect(0);
    assert!(revoked.stdout.starts_with("revoked, 10001 keys deleted"), "{revoked:?}");
    cluster.cli(&["lease", "keep-alive", &lease, "--once"]).expect(1);
    cluster.cli(&["put", "k/new", "v", "--lease", &lease]).expect(1);
    assert_eq!(count(&cluster).await, 0);
    assert_eq!(
        cluster.cli(&["lease", "list", "-o", "json"]).expect(0).json()["leases"],
        serde_json::json!([])
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_long_key_list_is_paginated() {
    let cluster = member().await;
    let lease = cluster.cli(&["lease", "grant", "--ttl", "1h"]).expect(0).stdout.trim().to_owned();
    let long = "y".repeat(8000);
    for part in 0..5 {
        let keys = (0..100).map(|number| format!("k/{part}{number:02}/{long}"));
        fill(&cluster, keys, lease.parse().expect("an id")).await;
    }
    let text = cluster.cli(&["lease", "ttl", &lease, "--keys"]).expect(0);
    assert!(text.stdout.len() < 4 << 20 && text.stderr.contains("of 500 keys"), "{}", text.stderr);
    let first = cluster.cli(&["lease", "ttl", &lease, "--keys", "-o", "json"]).expect(0).json();
    let keys = first["keys"].as_array().expect("a list");
    assert_eq!((&first["more"], &first["key_count"]), (&true.into(), &500.into()));
    let last = keys.last().and_then(|key| key["key"].as_str()).expect("a key");
    let rest =
        cluster.cli(&["lease", "ttl", &lease, "--keys", "--after", last, "-o", "json"]).expect(0).json();
    assert_eq!(rest["more"], false);
    assert_eq!(keys.len() + rest["keys"].as_array().expect("a list").len(), 500);
}
