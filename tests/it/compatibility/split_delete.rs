//! `del` splits a range that is too large for one write. Log format 2 has a limit that a test can reach.

use quorate_client::api::LeaseApi;
use quorate_types::{CallOptions, Grant, KeyRange};
use serde_json::Value;

use super::{
    contents::BULK,
    members::Members,
    release::{Release, WAL},
};
use crate::support::{NEVER, cli, load::put_many};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_split_delete_prints_the_revisions_that_undo_it() {
    let mut members = Members::of(&Release::second(), WAL);
    members.start(&[]).await;
    let run = |arguments: &[&str]| {
        let options = ["--endpoints", members.client_addr(1), "--timeout", "30s", "-o", "json"];
        let output = cli::run(&[arguments, &options].concat()).expect(0).stdout;
        serde_json::from_str::<Value>(output.lines().last().unwrap()).unwrap()
    };

    let deleted = run(&["del", BULK, "--prefix"]);
    let last = deleted["header"]["revision"].as_u64().unwrap();
    assert_eq!(deleted["deleted"], 10_050);
    assert_eq!(deleted["revisions"], format!("{}..{last}", last - 2));

    let undone = run(&["undo", deleted["revisions"].as_str().unwrap(), BULK, "--prefix"]);
    assert_eq!(undone["restored"], 10_050);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_split_delete_finds_a_lock_before_its_first_batch() {
    let mut members = Members::of(&Release::second(), WAL);
    members.start(&[]).await;
    let client = members.client(1);
    let del = |options: &[&str]| {
        let arguments =
            ["del", "many/", "--prefix", "--endpoints", members.client_addr(1), "--timeout", "30s"];
        cli::run(&[&arguments, options].concat())
    };
    let count = async || client.range(KeyRange::prefix("many/")).count().await.unwrap();

    let grant = Grant { id: 0, ttl: NEVER, session: false };
    let lease = client.grant(grant, CallOptions::default()).await.unwrap().result.id;
    let entry = format!("many/~job/{lease:016x}x");

    // The second range is too large even for a compare.
    for (keys, is_forced) in [(10_050, true), (100_050, false)] {
        put_many(&client, "many/", keys, 0).await;
        client.put(entry.clone(), "").lease(lease).await.unwrap();
        assert!(del(&[]).expect(2).stderr.contains(r#"the lock "many/~job""#));
        assert_eq!(count().await, keys as u64 + 1);

        if !is_forced {
            client.delete(entry.clone()).await.unwrap();
        }
        let deleted = del(if is_forced { &["--force"] } else { &[] }).expect(0);
        assert!(deleted.stderr.contains("in several revisions"), "{deleted:?}");
        assert_eq!(count().await, 0);
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_split_delete_stops_at_a_new_lock_and_reports_what_it_has_deleted() {
    const KEYS: u64 = 60_000;
    let mut members = Members::of(&Release::second(), WAL);
    members.start(&[]).await;
    let client = members.client(1);
    let count = async || client.range(KeyRange::prefix("many/")).count().await.unwrap();

    let grant = Grant { id: 0, ttl: NEVER, session: false };
    let lease = client.grant(grant, CallOptions::default()).await.unwrap().result.id;
    let entry = format!("many/~job/{lease:016x}x");
    put_many(&client, "many/", KEYS as _, 0).await;

    let endpoint = members.client_addr(1).to_owned();
    let deleting = tokio::task::spawn_blocking(move || {
        cli::run(&["del", "many/", "--prefix", "--endpoints", &endpoint, "--timeout", "30s", "-o", "json"])
    });
    while count().await == KEYS && !deleting.is_finished() {}
    client.put(entry.clone(), "").lease(lease).await.unwrap();

    let refused = deleting.await.unwrap().expect(2);
    let deleted = KEYS + 1 - count().await;
    assert!(refused.stderr.contains(&format!("stopped after deleting {deleted} keys")), "{refused:?}");
    assert!(refused.stderr.contains("--force"), "{refused:?}");
    assert_eq!(refused.json()["deleted"], deleted);
    assert!(client.get(entry).await.unwrap().value().is_some());
}
