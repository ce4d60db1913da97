//! Clients that hog connections, memory and permits. The member must reserve enough for its own use
//! and keep serving other clients.

use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use quorate_client::pb::v1::{self, keys::Of, pipeline_call};
use quorate_client::pb::v1::{SessionOpenRequest, session_client::SessionClient};
use quorate_lab::torture::hostile::{RawClient, framed};
use quorate_types::Level;
use tokio::{net::TcpStream, time::timeout};

use super::assert_serving;
use crate::support::{SOON, cluster::Cluster, cluster::Spec, eventually};

/// Starts a single-member cluster with the given flags.
async fn member(flags: &[&str]) -> Cluster {
    let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
    Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await
}

/// Writes `count` 1 MB values under the key prefix "blob".
async fn write_blobs(cluster: &Cluster, count: usize) {
    let value = "v".repeat(1_000_000);
    for n in 0..count {
        cluster.node(1).put(&format!("blob{n}"), &value).await.expect("a write");
    }
}

fn blobs() -> Option<v1::Keys> {
    Some(v1::Keys { of: Some(Of::Prefix("blob".into())) })
}

/// Regression: when client connections used up all file descriptors (1,024 by default on Linux), the member
/// failed at its next snapshot.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_exhaust_file_descriptors() {
    let flags = ["--snapshot-log-bytes", "64KiB"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, open_files: Some(256), ..Spec::default() }).await;
    let mut idle = Vec::new();
    for addr in [cluster.client_addr(1), cluster.peer_addr(1)] {
        for _ in 0..300 {
            idle.push(TcpStream::connect(addr).await.expect("a connection"));
        }
    }
    let snapshot = cluster.node(1).status().await.expect("a status").snapshot_index;
    eventually("a snapshot", SOON, async || {
        cluster.node(1).put("k", &"v".repeat(10_000)).await.expect("a write");
        let status = cluster.node(1).status().await.expect("a status");
        (status.snapshot_index > snapshot).then_some(()).ok_or_else(|| format!("{status:?}"))
    })
    .await;
    assert_serving(&cluster).await;
}

/// Regression: sled never evicted large values, so a member kept all of them in memory.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn stored_values_do_not_exhaust_memory() {
    let cluster = member(&[]).await;
    write_blobs(&cluster, 400).await;
    let peak = cluster.peak_mib(1);
    assert!(peak < 300, "{peak} MiB for 400 MB of values");
}

/// Waits until the status shows the greedy client and its data, and then gives the member `time` in which to buffer too much.
///
/// The data may be gone afterwards, because the member aborts calls that have stalled.
async fn let_buffers_grow(cluster: &Cluster, time: Duration) {
    eventually("the member buffers data", SOON, async || {
        let status = cluster.node(1).status().await.map_err(|error| error.to_string())?;
        let is_buffering = status.client_bytes > 1 << 20 && status.client_connections >= 2;
        if is_buffering { Ok(()) } else { Err(format!("{status:?}")) }
    })
    .await;
    tokio::time::sleep(time).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn half_sent_requests_do_not_exhaust_memory() {
    let cluster = member(&["--client-bytes-max", "16MiB"]).await;
    let greedy = RawClient::connect(cluster.client_addr(1), 65_535).await.expect("a connection");
    let before = cluster.peak_mib(1);
    let value = Bytes::from(vec![0; 1 << 20]);
    let half = framed(&v1::PutRequest { key: "k".into(), value, ..Default::default() });
    let half = half.slice(..half.len() - 100);
    let mut calls = Vec::new();
    for method in ["Kv/Put", "Kv/Pipeline", "Lease/KeepAlive", "Watch/Watch"].into_iter().cycle().take(120) {
        let (answer, mut stream) = greedy.open(method).await.expect("an open connection");
        // The member may refuse the call while the request is still being sent.
        let _ = stream.send_data(half.clone(), false);
        calls.push((answer, stream));
    }
    let_buffers_grow(&cluster, Duration::from_secs(1)).await;
    assert_serving(&cluster).await;
    let after = cluster.peak_mib(1);
    assert!(after < before + 50, "{before} MiB before, {after} MiB with 120 MiB half sent");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_do_not_exhaust_memory() {
    let cluster = member(&["--client-bytes-max", "16MiB"]).await;
    write_blobs(&cluster, 3).await;
    let greedy = RawClient::connect(cluster.client_addr(1), 0).await.expect("a connection");
    let before = cluster.peak_mib(1);
    let query = Some(v1::RangeQuery { keys: blobs(), ..Default::default() });
    let range = v1::RangeRequest { query, consistency: None };
    let call = v1::PipelineCall {
        id: 1,
        request: Some(pipeline_call::Request::Range(range.clone())),
        ..Default::default()
    };
    let scan = v1::ScanRequest { keys: blobs(), ..Default::default() };
    let mut unread = Vec::new();
    for _ in 0..40 {
        unread.push(greedy.ask("Kv/Range", &range).await.expect("sent"));
        unread.push(greedy.ask("Kv/Scan", &scan).await.expect("sent"));
        unread.push(
            greedy
                .ask("Kv/Pipeline", &v1::PipelineRequest { calls: vec![call.clone()] })
                .await
                .expect("sent"),
        );
    }
    let_buffers_grow(&cluster, Duration::from_secs(2)).await;
    assert_serving(&cluster).await;
    let after = cluster.peak_mib(1);
    assert!(after < before + 120, "{before} MiB before, {after} MiB with 280 MB of unread answers");
}

/// Regression: every stream encoded its own copy of an event, regardless of the budget.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_on_many_streams_does_not_exhaust_memory() {
    let cluster = member(&["--client-bytes-max", "16MiB"]).await;
    let greedy = RawClient::connect(cluster.client_addr(1), 1000).await.expect("a connection");
    let create = v1::WatchCreate { keys: blobs(), ..Default::default() };
    let create = v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) };
    let mut streams = Vec::new();
    for _ in 0..400 {
        let answer = greedy.ask("Watch/Watch", &create).await.expect("sent").await.expect("the headers");
        let mut stream = answer.into_body();
        let created = stream.data().await.expect("a response").expect("the watch is created");
        stream.flow_control().release_capacity(created.len()).expect("capacity");
        streams.push(stream);
    }
    let before = cluster.peak_mib(1);
    write_blobs(&cluster, 1).await;
    let ended =
        timeout(SOON, futures::future::join_all(streams.iter_mut().map(|stream| stream.data()))).await;
    let after = cluster.peak_mib(1);
    assert!(after < before + 120, "{before} MiB before, {after} MiB with 400 MB of unread events");
    assert!(ended.is_ok(), "a stream neither received the event nor ended");
    assert_serving(&cluster).await;
}

/// Regression: a scan held its read permit until it finished, even if the client never read the results.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn unread_scans_hold_no_permits() {
    let cluster = member(&["--inflight-reads-max", "8"]).await;
    write_blobs(&cluster, 3).await;
    let greedy = RawClient::connect(cluster.client_addr(1), 0).await.expect("a connection");
    let scan = v1::ScanRequest { keys: blobs(), ..Default::default() };
    let mut unread = Vec::new();
    for _ in 0..12 {
        let answer = greedy.ask("Kv/Scan", &scan).await.expect("sent").await.expect("the first page is read");
        unread.push(answer.into_body());
    }
    cluster.node(1).get("blob0", Level::Linearizable).await.expect("a read alongside 12 unread scans");
}

/// HTTP/2 libraries treat many small frames or cancelled calls as an attack, and close the connection. A busy
/// client can legitimately produce both, so the member must tolerate them.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn small_messages_and_cancelled_calls_do_not_close_a_connection() {
    let cluster = member(&[]).await;
    let client = RawClient::connect(cluster.client_addr(1), 1 << 30).await.expect("a connection");
    let (answers, mut stream) = client.open("Kv/Pipeline").await.expect("an open connection");
    for id in 0..20_000 {
        let put = v1::PutRequest { key: "a".into(), value: "x".into(), ..Default::default() };
        let request = Some(pipeline_call::Request::Put(put));
        let call = v1::PipelineCall { id, request, ..Default::default() };
        stream.send_data(framed(&v1::PipelineRequest { calls: vec![call] }), false).expect("sent");
    }
    for _ in 0..5_000 {
        let (_, mut cancelled) = client.open("Kv/Put").await.expect("an open connection");
        cancelled.send_reset(Reason::CANCEL);
    }
    stream.send_data(Bytes::new(), true).expect("sent");
    let mut answers = answers.await.expect("the headers").into_body();
    let all = async {
        while let Some(data) = answers.data().await {
            let data = data.expect("the connection is open");
            answers.flow_control().release_capacity(data.len()).expect("capacity");
        }
        answers.trailers().await.expect("the connection is open").expect("trailers")
    };
    let end = timeout(SOON, all).await.expect("all answers in time");
    assert_eq!(end["grpc-status"], "0");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn one_client_cannot_take_all_sessions() {
    let flags = ["--sessions-max", "100"].map(str::to_owned).into();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let connect = async || SessionClient::connect(format!("http://{}", cluster.client_addr(1))).await;
    let (mut greedy, mut opened) = (connect().await.expect("a connection"), 0);
    let request = SessionOpenRequest { ttl_ms: 600_000 };
    while greedy.open(request).await.is_ok() {
        opened += 1;
    }
    assert_eq!(opened, 75);
    connect().await.expect("a connection").open(request).await.expect("a session for another client");
}

/// Regression: the health service accepted messages larger than `limits.request_bytes_max`, which escaped the
/// transport's memory accounting.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_health_service_refuses_a_message_above_the_limit() {
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
    let cluster = member(&[]).await;
    let endpoint = tonic::transport::Channel::from_shared(format!("http://{}", cluster.client_addr(1)));
    let mut health = HealthClient::new(endpoint.expect("a uri").connect().await.expect("a connection"));
    let refused =
        health.check(HealthCheckRequest { service: "x".repeat(3 << 20) }).await.expect_err("too large");
    assert!(refused.message().contains("limits.request_bytes_max"), "{refused:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_raises_its_soft_limit_on_open_files() {
    let cluster = Cluster::start(Spec { members: 1, open_files: Some(512), ..Spec::default() }).await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", cluster.pid(1))).expect("the limits");
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("a limit");
    assert_eq!(files.split_whitespace().collect::<Vec<_>>(), ["512", "512", "files"]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn at_the_connection_limit_a_newcomer_is_told_why_and_an_operator_is_served() {
    let cluster = member(&["--connections-max", "8"]).await;
    let mut holders = Vec::new();
    let refusal = loop {
        let client = crate::support::load::connect(&cluster);
        match client.watch("news").await {
            Ok(watch) => holders.push((watch, client.lock(holders.len().to_string()).await.unwrap())),
            Err(refusal) => break refusal,
        }
        assert!(holders.len() <= 8, "there is no limit");
    };
    assert!(refusal.to_string().contains("limits.connections_max"), "{refusal}");
    cluster.cli(&["status"]).expect(0);
    cluster.cli(&["put", "k", "v"]).expect(0);
    for (_, lock) in holders {
        lock.release().await.expect("the lock was kept");
    }
}
