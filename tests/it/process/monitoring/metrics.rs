//! Checks that the metrics measure what their names say.

use quorate::{Client, Level};
use quorate_etcd_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, client::Grpc};
use tonic_prost::ProstCodec;

use super::{
    page::{Page, reaches},
    patient_cluster,
};
use crate::support::{
    cluster::{Cluster, Spec},
    http,
};

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";

#[test_tag::tag(slow)]
#[tokio::test]
async fn calls_are_counted_by_method_code_and_level() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let (node, address) = (cluster.node(1), cluster.client_addr(1));
    node.put("key", &"x".repeat(100_000)).await.unwrap();
    node.get("key", Level::Eventual).await.unwrap();
    node.get("key", Level::Eventual).await.unwrap();
    assert_ne!(http::gateway(address, "kv/range", r#"{"key":"YQ==","revision":1000}"#).await.unwrap().0, 200);

    let page = Page::scrape(address).await;
    let put = [r#"grpc_service="quorate.v1.Kv""#, r#"grpc_method="Put""#, r#"grpc_type="unary""#];
    assert_eq!(page.values(STARTED, &put), [1.0]);
    assert_eq!(page.values("grpc_server_handling_seconds_count", &put), [1.0]);
    assert_eq!(page.values(HANDLED, &["etcdserverpb.KV", r#""Range""#, r#"grpc_code="OutOfRange""#]), [1.0]);
    assert_eq!(page.values("quorate_read_duration_seconds_count", &[r#"level="eventual""#]), [2.0]);
    assert_eq!(page.values("quorate_read_duration_seconds_count", &[r#"level="bounded""#]), [0.0]);
    let values = |name| (page.sum(name, &[]) / 100_000.0).round();
    assert_eq!(values("etcd_network_client_grpc_received_bytes_total"), 1.0);
    assert_eq!(values("etcd_network_client_grpc_sent_bytes_total"), 2.0);
    assert!(page.sum("etcd_disk_wal_fsync_duration_seconds_sum", &[]) > 0.0);

    let cancelled = page.sum(HANDLED, &[r#""Canceled""#]);
    cluster.cli(&["get", "key"]).expect(0);
    let page = Page::scrape(address).await;
    assert_eq!(
        (page.sum(STARTED, &[r#""Pipeline""#]), page.sum(HANDLED, &[r#""Canceled""#])),
        (0.0, cancelled)
    );

    // The client sends these through a pipeline.
    let client = Client::connect([address]).unwrap();
    let deletes = (0..100).map(|_| async { client.delete("missing").await });
    futures::future::try_join_all(deletes).await.unwrap();
    let page = Page::scrape(address).await;
    assert!(page.sum(STARTED, &[r#""Pipeline""#]) > 0.0);
    assert!(page.sum(HANDLED, &[r#""Delete""#, r#""OK""#]) >= 100.0);
}

/// etcd's dashboard shows the difference of the two counters as the number of open streams.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_stream_is_handled_when_it_ends() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let (address, watch) = (cluster.client_addr(1), ["etcdserverpb.Watch", "bidi_stream"]);
    let mut client = Grpc::new(cluster.node(1).channel());
    client.ready().await.unwrap();
    let (path, codec) =
        ("/etcdserverpb.Watch/Watch".parse().unwrap(), ProstCodec::<WatchRequest, WatchResponse>::default());
    let (requests, receiver) = mpsc::channel(1);
    let events = client.streaming(Request::new(ReceiverStream::new(receiver)), path, codec).await.unwrap();
    let page = Page::scrape(address).await;
    assert_eq!((page.sum(STARTED, &watch), page.sum(HANDLED, &watch)), (1.0, 0.0));
    drop((requests, events));
    reaches(address, HANDLED, &watch, 1.0).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_metrics_of_peers_follow_traffic_and_failures() {
    let mut cluster = patient_cluster(&[]).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let [at_leader, at_follower] = [leader, followers[0]].map(|id| cluster.client_addr(id).to_owned());
    let cluster_id = cluster.node(leader).get("key", Level::Eventual).await.unwrap().header.cluster_id;
    let label = |name: &str, id: u64| format!("{name}=\"{:x}\"", id ^ cluster_id);

    cluster.node(leader).put("key", &"x".repeat(200_000)).await.unwrap();
    reaches(&at_leader, "etcd_network_peer_sent_bytes_total", &[&label("To", followers[0])], 2e5).await;
    reaches(&at_follower, "etcd_network_peer_received_bytes_total", &[&label("From", leader)], 2e5).await;
    let to_other_follower = label("To", followers[1]);
    reaches(&at_follower, "etcd_network_peer_round_trip_time_seconds_count", &[&to_other_follower], 1.0)
        .await;
    reaches(&at_follower, "etcd_disk_backend_commit_duration_seconds_count", &[], 1.0).await;

    let before = Page::scrape(&at_follower).await;
    let (changes, failures) =
        ("etcd_server_leader_changes_seen_total", "etcd_network_peer_sent_failures_total");
    cluster.kill(leader);
    reaches(&at_follower, changes, &[], before.sum(changes, &[]) + 1.0).await;
    reaches(
        &at_follower,
        failures,
        &[&label("To", leader)],
        before.sum(failures, &[&label("To", leader)]) + 1.0,
    )
    .await;

    cluster.kill(followers[1]);
    cluster
        .node(followers[0])
        .within(std::time::Duration::from_secs(3))
        .put("key", "lost")
        .await
        .unwrap_err();
    reaches(&at_follower, "etcd_server_proposals_failed_total", &[], 1.0).await;
}

/// A rate misses the first increment of a new series.
#[test_tag::tag(slow)]
#[tokio::test]
async fn counters_exist_before_their_first_increment_and_so_do_the_metrics_of_the_process() {
    let now = || quorate_platform::time_since_1970().as_secs_f64();
    let began = now();
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let page = Page::scrape(cluster.client_addr(1)).await;
    for reason in [r#""invalid""#, r#""future_revision""#, r#""alarm""#, r#""permission_denied""#] {
        assert_eq!(page.values("quorate_errors_total", &[reason]), [0.0], "{reason}");
    }
    assert_eq!(page.values(HANDLED, &["etcdserverpb.KV", r#""Put""#, r#""Unavailable""#]), [0.0]);
    assert!(page.sum("process_cpu_seconds_total", &[]) > 0.0);
    assert!((began - 2.0..now()).contains(&page.sum("process_start_time_seconds", &[])));
}
