//! Tests watches on real processes: many readers whose member is killed under load, watches that are left
//! unread, a follower that catches up by snapshot, and the command line.
//!
//! At the end of each load test, a new watch reads the whole history from the first revision. The history
//! must contain every acknowledged write at its revision. Each reader must have received exactly the events
//! under its prefix, in order, with the events of each transaction together.
//!
//! The default run is small. For a full-size run, set `QUORATE_WATCH_READERS=1000
//! QUORATE_WATCH_PUTS=5000 QUORATE_WATCH_SECONDS=60 QUORATE_WATCH_KILL_EVERY=5`, with a release
//! build as `QUORATE_TEST_BIN`.

mod command;
mod polls;
mod quiet;
mod readers;
mod rebuilt;
mod refused;
mod shared_progress;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::StreamExt;
use quorate_client::{
    Client,
    api::WatchApi,
    pb::v1::{self, election_client::ElectionClient, watch_client::WatchClient},
    recipes::{LockOptions, Recipes},
};
use quorate_common::pb::convert::{RequestKind, from_status};
use quorate_types::{KeyRange, NodeId, Watch, WatchUpdate};
use tokio::sync::mpsc;

use self::readers::Scale;
use crate::support::locks::WithOptions;
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::{Acknowledged, Load, Workload, connect},
    setting,
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_reader_gets_every_event_once_while_its_member_is_killed() {
    let scale = Scale::from_environment();
    let mut cluster = Cluster::start(Spec::default().with_pool()).await;
    let readers = scale.start(&cluster).await;
    let load = scale.load(connect(&cluster), Duration::from_secs(scale.seconds));
    let kill = async {
        let mut kills = 0;
        let ends = tokio::time::Instant::now() + Duration::from_secs(scale.seconds);
        loop {
            tokio::time::sleep(Duration::from_secs(scale.kill_every)).await;
            if tokio::time::Instant::now() >= ends {
                return kills;
            }
            let victim = readers.connected_to();
            cluster.kill(victim);
            cluster.launch(victim, &[]);
            cluster.wait_ready(victim).await;
            kills += 1;
        }
    };
    let (written, kills) = tokio::join!(load, kill);
    println!("killed the readers' member {kills} times");
    assert!(kills > 0, "nothing was killed: the run is too short");
    readers.finish(&cluster, written).await;
}

/// The median latency of sequential puts.
async fn put_p50(client: &Client, puts: usize) -> Duration {
    let mut took = Vec::new();
    for _ in 0..puts {
        let began = Instant::now();
        client.put("other", "v").await.expect("a put");
        took.push(began.elapsed());
    }
    took.sort_unstable();
    took[took.len() / 2]
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watchers_of_other_keys_do_not_slow_puts_down() {
    let many = setting("QUORATE_WATCH_KEYS", 500);
    let cluster = Cluster::three().await;
    let client = connect(&cluster);
    let puts = 400;
    put_p50(&client, puts).await;
    let before = put_p50(&client, puts).await;
    let mut watches = Vec::new();
    for n in 0..many {
        let mut watch =
            client.watch_with(Watch::new(KeyRange::key(format!("watched/{n}")))).await.expect("a stream");
        let first = tokio::time::timeout(SOON, watch.next()).await.expect("no timeout");
        assert!(matches!(first, Some(Ok(WatchUpdate::Created(_)))), "{first:?}");
        watches.push(watch);
    }
    let with = put_p50(&client, puts).await;
    drop(watches);
    let after = put_p50(&client, puts).await;
    println!(
        "put p50: {before:?} initially, {with:?} with {many} watchers on other keys, {after:?} afterwards"
    );
    // The limit tolerates noise, but would be exceeded if each put scanned all watches.
    assert!(
        with < before.max(after) * 3 + Duration::from_millis(3),
        "{with:?} with watchers, {before:?} and {after:?} without"
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn idle_and_active_readers_get_every_event_in_a_healthy_cluster() {
    let scale = Scale::from_environment();
    let cluster = Cluster::three().await;
    let readers = scale.start(&cluster).await;
    let written = scale.load(connect(&cluster), Duration::from_secs(scale.seconds)).await;
    readers.finish(&cluster, written).await;
}

/// Opens a watch on one member through the generated client, which does not fail over to another member.
async fn watch_at(cluster: &Cluster, id: NodeId, watch: Watch) -> tonic::Streaming<v1::WatchResponse> {
    let (requests, receiver) = mpsc::channel(4);
    let create = v1::watch_request::Request::Create(watch.into());
    requests.send(v1::WatchRequest { request: Some(create) }).await.expect("a request");
    let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut service = WatchClient::new(cluster.node(id).channel());
    service.watch(requests).await.expect("a stream").into_inner()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_sends_every_event_even_those_from_a_snapshot() {
    let entries = setting("QUORATE_SNAPSHOT_ENTRIES", 3_000);
    let flags = ["--snapshot-log-bytes", "65536", "--log-entries-kept", "100"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { flags, proxied: true, ..Spec::default() }.with_pool()).await;
    let leader = cluster.leader().await;
    let away = cluster.ids().into_iter().find(|id| *id != leader).expect("three members");
    let mut stream = watch_at(&cluster, away, Watch::new(KeyRange::prefix("s/"))).await;
    let created = stream.message().await.expect("a response").expect("the first response");
    assert!(created.created && !created.canceled, "{created:?}");
    let had = cluster.node(away).status().await.expect("a status").last_log_index;

    cluster.network().isolate(away);
    let acknowledged = Acknowledged::default();
    let load = Load::start(&cluster, Workload::small("s/"), acknowledged.clone());
    acknowledged.grows_by(entries, Duration::from_secs(600)).await;
    let node = cluster.node(leader);
    eventually("the leader has purged what the follower lacks", SOON, async || {
        let first = node.status().await.map_err(|error| error.to_string())?.first_log_index;
        if first > had + 1 { Ok(()) } else { Err(format!("log starts at {first}, follower at {had}")) }
    })
    .await;
    load.finish().await;
    cluster.network().heal();

    let last = cluster.node(leader).put("s/end", "").await.expect("a put");
    let (mut keys, mut sent) = (BTreeSet::new(), 0);
    while sent < last {
        let response = tokio::time::timeout(SOON, stream.message()).await.expect("a response in time");
        let response = response.expect("a response").expect("still open");
        let revision = response.header.expect("a header").revision;
        assert!(revision > sent, "{revision} after {sent}");
        sent = revision;
        for event in response.events {
            let key = String::from_utf8(event.kv.expect("a pair").key.to_vec()).expect("text");
            assert!(keys.insert(key.clone()), "{key} was delivered twice");
        }
    }
    eventually("the follower reports the snapshot that it caught up from", SOON, async || {
        let snapshot = cluster.node(away).status().await.map_err(|error| error.to_string())?.snapshot_index;
        if snapshot > had { Ok(()) } else { Err(format!("snapshot {snapshot}, the follower had {had}")) }
    })
    .await;
    let stored = cluster.node(away).keys("s/").await.expect("an eventual read");
    assert_eq!(keys, stored, "the events do not match the follower's state");
    assert!(keys.len() > entries);
}

/// An isolated member still answers clients, but receives no new events to deliver to them.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn watches_and_observers_leave_an_isolated_member() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let client = connect(&cluster);
    let mut stream = client.watch_with(Watch::new(KeyRange::key("k"))).await.expect("a stream");
    let first = stream.next().await.expect("an update").expect("no error");
    let WatchUpdate::Created(header) = first else { panic!("{first:?}") };
    let away = header.member_id;
    let mut leaders = client.observe("e", 0).await.expect("observed");
    assert_eq!(leaders.next().await.expect("a change").expect("no error").leader, None);
    let mut bare = watch_at(&cluster, away, progress_of("k")).await;
    assert!(!next_progress(&mut bare).await.out_of_touch);
    let mut observing = ElectionClient::new(cluster.node(away).channel());
    let observe = v1::ObserveRequest { name: "e".into(), after_revision: 0 };
    let mut observing = observing.observe(observe).await.expect("a stream").into_inner();
    observing.message().await.expect("no error").expect("the current leader");
    cluster.network().isolate(away);

    let cut = Instant::now();
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != away).collect();
    eventually("the others have a leader", SOON, async || {
        cluster.node(others[0]).put("k", "v").await.map_err(|error| error.to_string())
    })
    .await;
    let update = tokio::time::timeout(SOON, stream.next()).await.expect("an event").expect("still open");
    let Ok(WatchUpdate::Events { header, .. }) = update else { panic!("{update:?}") };
    assert_ne!(header.member_id, away);
    let resumed_after = cut.elapsed();
    println!("the watch resumed on another member after {resumed_after:.1?}");
    assert!(resumed_after < Duration::from_secs(20), "{resumed_after:?}");

    let other = Client::connect(others.iter().map(|id| cluster.client_addr(*id))).expect("a client");
    let leader = other.campaign(LockOptions::new("e")).await.expect("elected");
    let change = tokio::time::timeout(SOON, leaders.next()).await.expect("a change").expect("still open");
    let elected = change.expect("no error").leader.expect("a leader");
    assert_eq!(elected.create_revision, leader.token());

    // The isolated member tells clients that do not fail over that it has lost contact with the cluster.
    eventually("the member reports that it is out of touch", SOON, async || {
        let progress = next_progress(&mut bare).await;
        if progress.out_of_touch { Ok(()) } else { Err(format!("{progress:?}")) }
    })
    .await;
    let end = tokio::time::timeout(SOON, observing.message())
        .await
        .expect("a final message")
        .expect_err("an error");
    assert_eq!(from_status(&end, "member", RequestKind::Read).reason(), "not_ready", "{end:?}");
    cluster.network().heal();
    eventually("the member is in touch again", SOON, async || {
        let progress = next_progress(&mut bare).await;
        if progress.out_of_touch { Err(format!("{progress:?}")) } else { Ok(()) }
    })
    .await;
}

/// A watch with frequent progress messages.
fn progress_of(key: &'static str) -> Watch {
    Watch { progress_interval: Some(Duration::from_millis(200)), ..Watch::new(KeyRange::key(key)) }
}

async fn next_progress(stream: &mut tonic::Streaming<v1::WatchResponse>) -> v1::WatchResponse {
    loop {
        let response = tokio::time::timeout(SOON, stream.message()).await.expect("a response in time");
        let response = response.expect("a response").expect("still open");
        if response.progress {
            return response;
        }
    }
}
