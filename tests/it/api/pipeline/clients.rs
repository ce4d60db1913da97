//! Tests pipelining in the Rust client.

use std::{sync::Arc, time::Duration};

use futures::future::{join_all, select_all};
use quorate_client::{Client, ClientBuilder};
use quorate_types::{Compare, CompareTarget, Error, KeyRange, Level, Op, Operator, Route};
use tokio::{runtime::Builder, task::JoinSet};

use crate::{
    process::monitoring::page::{Page, reaches},
    support::{
        SOON,
        cluster::{Cluster, Spec},
        eventually, setting,
    },
};

/// Timeout for calls that must survive leader changes.
const PATIENT: Duration = Duration::from_secs(20);

fn client(cluster: &Cluster, sessions: bool) -> Client {
    ClientBuilder::new(cluster.endpoints()).sessions(sessions).build().expect("a client")
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_client_request_works_in_a_pipeline() {
    let cluster = Cluster::three().await;
    let client = client(&cluster, true);
    let first = client.put("k", "v").await.expect("written");
    assert!(first.header.revision > 0 && first.write.log_index > 0);
    for level in [Level::Linearizable, Level::Lease, Level::Eventual] {
        let read = client.get("k").at(level).await.expect("read");
        assert_eq!(read.evidence.level_asked, level);
    }
    let compare =
        Compare { keys: KeyRange::key("k"), operator: Operator::Equal, target: CompareTarget::Version(1) };
    let txn = client.txn().when(compare).then(Op::put("k", "v"));
    assert!(txn.await.expect("a transaction").result.succeeded);
    let deleted = client.delete("k").prev_kv().await.expect("deleted").result;
    assert_eq!((deleted.deleted, deleted.prev_kvs[0].version), (1, 2));
    let refused = client.put("", "v").await.expect_err("an empty key");
    assert_eq!(refused.reason(), "invalid", "{refused:?}");
    client.put("large", vec![b'v'; 512 << 10]).await.expect("a large put, sent as a unary call");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn stuck_transactions_do_not_hold_up_a_read() {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let (client, leader) = (client(&cluster, false), cluster.leader().await);
    let read = || client.get("k").at(Level::Eventual).route(Route::Leader).timeout(PATIENT).into_future();
    read().await.expect("a stream is open");
    cluster.ids().into_iter().filter(|id| *id != leader).for_each(|id| cluster.pause(id));
    let txn = |_| client.txn().then(Op::put("k", "v")).then(Op::get("k")).timeout(SOON).into_future();
    tokio::select! {
        biased;
        _ = select_all((0..20).map(txn).map(Box::pin)) => panic!("the read waited for a transaction"),
        answer = read() => assert!(answer.expect("read").kv.is_none()),
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn dropped_calls_end_on_the_member_but_others_on_their_stream_do_not() {
    const RANGE: &str = r#"grpc_method="Range""#;
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let (client, address) = (client(&cluster, true), cluster.client_addr(1));
    let revision = client.put("k", "v").await.expect("written").header.revision;

    // Such a read waits on the member for a later write.
    let parked = |min_revision| {
        let client = client.clone();
        async move { client.get("k").at(Level::Session { min_revision }).timeout(SOON * 2).await }
    };
    let before = Page::scrape(address).await.sum("grpc_server_started_total", &[RANGE]);
    let drop_ten = async |started: f64| {
        tokio::select! {
            _ = join_all((0..10).map(|_| parked(u64::MAX >> 8))) => panic!("no such revision exists"),
            () = reaches(address, "grpc_server_started_total", &[RANGE], before + started) => {}
        }
    };
    let cancelled =
        async |count| reaches(address, "grpc_server_handled_total", &[RANGE, "Canceled"], count).await;

    let patient = tokio::spawn(parked(revision + 1));
    reaches(address, "grpc_server_started_total", &[RANGE], before + 1.0).await;
    drop_ten(11.0).await;
    // The patient call keeps the first ten running, but no later ones.
    drop_ten(21.0).await;
    cancelled(10.0).await;

    client.put("k", "new").await.expect("written");
    assert_eq!(patient.await.expect("no panic").expect("read").header.revision, revision + 1);
    cancelled(20.0).await;
    let started = Page::scrape(address).await.sum("grpc_server_started_total", &[RANGE]);
    assert_eq!(started, before + 21.0, "the patient call was not repeated");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_outlives_the_runtime_of_the_call_that_has_opened_it() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = client(&cluster, false);
    client.put("k", "v").await.expect("connected");
    client.put("", "v").await.expect_err("a failure retires the stream");

    let other = client.clone();
    let thread = std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(other.put("k", "v").into_future()).expect("written");
        runtime
    });
    let idle = thread.join().expect("no panic");

    let written = client.put("k", "v").await;
    idle.shutdown_background();
    written.expect("written while nobody drives the other runtime");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_concurrent_calls_all_succeed() {
    let cluster = Cluster::three().await;
    let client = Client::connect(cluster.endpoints()).expect("a client");
    let mut calls = JoinSet::new();
    for number in 0..400 {
        let client = client.clone();
        calls.spawn(async move { client.put(format!("k{number}"), "v").timeout(PATIENT).await });
    }
    while let Some(written) = calls.join_next().await {
        written.expect("no panic").expect("written");
    }
    let read = client.range(KeyRange::prefix("k")).await.expect("read");
    assert_eq!(read.result.count, 400);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_broken_stream_leaves_sessionless_writes_unknown_and_retries_reads() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let client = client(&cluster, false);
    let before = client.put("k", "v").await.expect("written").write.log_index;
    // Pause the followers, so that the calls below cannot reach a quorum and are still in flight when the
    // leader is killed.
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    others.iter().for_each(|id| cluster.pause(*id));
    let reading = client.clone();
    let read = tokio::spawn(async move { reading.get("k").timeout(PATIENT).await });
    let mut writes = JoinSet::new();
    for number in 0..40 {
        let client = client.clone();
        writes.spawn(async move { client.put(format!("w{number}"), "v").timeout(PATIENT).await });
    }
    eventually("the leader has appended every write", SOON, async || {
        let last = node.status().await.map_err(|error| error.to_string())?.last_log_index;
        if last >= before + 40 { Ok(()) } else { Err(format!("its log grew from {before} to {last}")) }
    })
    .await;
    cluster.kill(leader);
    others.iter().for_each(|id| cluster.resume(*id));
    while let Some(written) = writes.join_next().await {
        let error = written.expect("no panic").expect_err("the outcome is unknown");
        assert!(matches!(&error, Error::Connection { maybe_committed: true, .. }), "{error:?}");
    }
    let read = read.await.expect("no panic").expect("retried on another member");
    assert!(read.kv.is_some());
    client.put("k", "v").timeout(PATIENT).await.expect("written on another stream");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn session_writes_are_applied_once_while_leaders_are_killed() {
    let mut cluster = Cluster::three().await;
    let builder = ClientBuilder::new(cluster.endpoints()).retry_budget(u32::MAX);
    let client = Arc::new(builder.build().expect("a client"));
    let (writers, each) = (64u64, setting("QUORATE_PIPELINED_WRITES", 3200) / 64);
    let mut writing = JoinSet::new();
    for writer in 0..writers {
        let client = client.clone();
        writing.spawn(async move {
            for _ in 0..each {
                let put = client.put(format!("counter/{writer}"), "v").timeout(Duration::from_secs(60));
                put.await.expect("retried until it is answered");
            }
        });
    }
    for eighths in [1, 2] {
        eventually("the writers are under way", SOON, async || {
            let revision = client.get("any").await.map_err(|error| error.to_string())?.header.revision;
            if revision > writers * each * eighths / 8 { Ok(()) } else { Err(format!("revision {revision}")) }
        })
        .await;
        let leader = cluster.leader().await;
        cluster.kill(leader);
        cluster.leader_other_than(leader).await;
        cluster.launch(leader, &[]);
        cluster.wait_ready(leader).await;
    }
    while let Some(written) = writing.join_next().await {
        written.expect("no panic");
    }
    let read = client.range(KeyRange::prefix("counter/")).timeout(PATIENT).await.expect("read");
    assert_eq!(read.result.count, writers);
    assert!(read.result.kvs.iter().all(|kv| kv.version == each), "{:?}", read.result.kvs);
}
