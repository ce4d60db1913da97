//! `del` of a range does not break locks.

use std::time::Instant;

use quorate_client::api::LeaseApi;
use quorate_types::{CallOptions, Grant, LeaseId};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

use super::{enable_users, keys, member, write};
use crate::support::{
    NEVER,
    cli::Done,
    cluster::Cluster,
    load::{connect, put_many},
};

async fn grant(cluster: &Cluster, id: LeaseId) -> LeaseId {
    let grant = Grant { id, ttl: NEVER, session: false };
    connect(cluster).grant(grant, CallOptions::default()).await.unwrap().result.id
}

fn del(cluster: &Cluster, options: &[&str]) -> Done {
    block_in_place(|| cluster.cli(&[&["del", "app/", "--prefix", "--timeout", "30s"], options].concat()))
}

fn keep_adding_keys(cluster: &Cluster, lease: LeaseId) -> JoinSet<()> {
    let client = connect(cluster);
    let mut writers = JoinSet::new();
    for writer in 0..8 {
        let client = client.clone();
        writers.spawn(async move {
            for number in 0..u64::MAX {
                client.put(format!("app/{writer}-{number}"), "v").lease(lease).await.unwrap();
            }
        });
    }
    writers
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_form_of_a_range_spares_a_lock() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    write(&cluster, &["put", "app/41", "done"]);
    let _held = client.lock("app/nightly").ttl(NEVER).await.unwrap();
    let before = keys(&cluster, &[]);

    for range in [
        &["app/", "--prefix"][..],
        &["app/nightly/", "--prefix"],
        &["", "--prefix"],
        &["a", "--range-end", "b"],
        &["a", "--range-end", ""],
        &["app/", "--prefix", "--prev-kv"],
        &["app/", "--prefix", "--missing-ok"],
    ] {
        let refused = cluster.cli(&[&["del"], range].concat()).expect(2);
        assert!(refused.stderr.contains(r#"the lock "app/nightly":"#), "{refused:?}");
        assert!(refused.stderr.contains("--force") && refused.stdout.is_empty(), "{refused:?}");
    }
    assert_eq!(del(&cluster, &["-o", "json"]).expect(2).json()["error"]["reason"], "invalid");
    assert_eq!(keys(&cluster, &[]), before);

    // A range beside the lock, and the entry's own key, need no force.
    cluster.cli(&["del", "app/4", "--prefix"]).expect(0);
    cluster.cli(&["del", keys(&cluster, &["--keys-only"]).trim()]).expect(0);

    let _held = client.lock("app/weekly").ttl(NEVER).await.unwrap();
    assert_eq!(del(&cluster, &["--force", "-o", "json"]).expect(0).json()["deleted"], 1);
    del(&cluster, &[]).expect(1);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_certain_entries_count() {
    let cluster = member(&[]).await;
    let (long, short) = (grant(&cluster, 0).await, grant(&cluster, 26).await);

    for (key, value, lease, is_entry) in [
        (format!("app/job/{long:016x}x"), "host", long, true),
        (format!("app/job/{long:016x}s"), "", long, true),
        (format!("app/job/{long:016x}p3"), "", long, true),
        (format!("app/job/{long:016x}"), "a candidate of etcd", long, true),
        ("app/job/1a".to_owned(), "", short, true),
        ("app/job/26".to_owned(), "a numbered key", short, false),
        (format!("app/job/{long:016x}x"), "overwritten", 0, false),
        ("app/job/20260101120000".to_owned(), "", long, false),
        ("app/job.last-run".to_owned(), "a record", 0, false),
    ] {
        write(&cluster, &["put", &key, value, "--lease", &lease.to_string()]);
        let done = del(&cluster, &["--prev-kv", "-o", "json"]);
        if is_entry {
            assert!(done.expect(2).stderr.contains(r#""app/job""#), "{key}");
            cluster.cli(&["del", &key]).expect(0);
        } else {
            assert_eq!(done.expect(0).json()["prev_kvs"][0]["value"], value, "{key}");
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn locks_behind_many_keys_are_named() {
    let cluster = member(&[]).await;
    let (client, lease) = (connect(&cluster), grant(&cluster, 0).await);
    put_many(&client, "app/data/", 12_000, lease).await;
    for name in 'a'..='l' {
        client.put(format!("app/locks/{name}/{lease:016x}x"), "").lease(lease).await.unwrap();
    }

    let refused = del(&cluster, &[]).expect(2).stderr;
    assert!(
        refused.contains(r#"the locks "app/locks/a", "#) && refused.contains(r#"/j" and more"#),
        "{refused}"
    );

    cluster.cli(&["del", "app/locks/", "--prefix", "--force"]).expect(0);
    assert_eq!(del(&cluster, &["--prev-kv"]).expect(0).stdout.lines().count(), 1 + 12_000);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn busy_writers_neither_block_a_delete_nor_hide_a_lock() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let mut writers = keep_adding_keys(&cluster, 0);

    for _ in 0..3 {
        assert_eq!(del(&cluster, &["--missing-ok"]).expect(0).stderr, "");
    }
    let _held = client.lock("app/job").ttl(NEVER).await.unwrap();
    assert!(del(&cluster, &[]).expect(2).stderr.contains(r#"the lock "app/job""#));
    writers.shutdown().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_busy_range_with_leases_needs_force() {
    let cluster = member(&[]).await;
    let (client, lease) = (connect(&cluster), grant(&cluster, 0).await);
    let mut writers = keep_adding_keys(&cluster, lease);

    // A delete can succeed in a pause of the writers.
    let mut refusal = None;
    for _ in 0..20 {
        client.put("app/witness", "v").lease(lease).await.unwrap();
        refusal = Some(del(&cluster, &[])).filter(|done| done.code != Some(0));
        if refusal.is_some() {
            break;
        }
    }
    let refused = refusal.expect("the writers defeat every condition").expect(2);
    assert!(refused.stderr.contains("keep changing") && refused.stderr.contains("--force"), "{refused:?}");
    assert!(client.get("app/witness").await.unwrap().value().is_some());
    del(&cluster, &["--force"]).expect(0);

    writers.shutdown().await;
    client.put("app/witness", "v").lease(lease).await.unwrap();
    del(&cluster, &[]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_is_taken_during_a_delete_survives() {
    const ROUNDS: u32 = 12;
    let cluster = member(&[]).await;
    let (client, lease) = (connect(&cluster), grant(&cluster, 0).await);

    // Keys with a lease make `del` search the range. The rounds spread the lock over the time that this takes.
    put_many(&client, "app/data/", 5_000, lease).await;
    let began = Instant::now();
    del(&cluster, &[]).expect(0);
    let time = began.elapsed();

    for round in 0..ROUNDS {
        put_many(&client, "app/data/", 5_000, lease).await;
        let locker = client.clone();
        let locking = tokio::spawn(async move {
            sleep(time * round / ROUNDS).await;
            locker.lock("app/job").ttl(NEVER).await.unwrap()
        });

        let done = del(&cluster, &[]);
        let held = locking.await.unwrap();
        let left = keys(&cluster, &["--keys-only"]);
        assert!(left.contains("app/job/"), "round {round}: {done:?}");
        assert_eq!(left.lines().count(), if done.code == Some(0) { 1 } else { 5_001 }, "{done:?}");
        held.release().await.unwrap();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_read_needs_force() {
    let cluster = member(&[]).await;
    let lease = grant(&cluster, 0).await;
    write(&cluster, &["put", "app/data", "v"]);
    write(&cluster, &["put", &format!("app/open/job/{lease:016x}x"), "", "--lease", &lease.to_string()]);

    let password = enable_users(&cluster, &[("write", "app/"), ("read", "app/open/"), ("read", "other/")]);
    let as_ann = |arguments: &[&str]| {
        let user = ["--user", "ann", "--password-file", password.path().to_str().unwrap()];
        cluster.cli(&[&["del"], arguments, &user].concat())
    };
    assert!(as_ann(&["app/open/", "--prefix"]).expect(2).stderr.contains(r#"the lock "app/open/job""#));

    // Force cannot help a user who may not write.
    for prefix in ["other/", "secret/"] {
        assert!(!as_ann(&[prefix, "--prefix"]).expect(5).stderr.contains("--force"));
    }

    let refused = as_ann(&["app/", "--prefix"]).expect(2);
    assert!(refused.stderr.contains("may not read") && refused.stderr.contains("--force"), "{refused:?}");
    as_ann(&["app/data"]).expect(0);
    assert!(as_ann(&["app/", "--prefix", "--force"]).expect(0).stdout.starts_with("1 deleted"));
}
