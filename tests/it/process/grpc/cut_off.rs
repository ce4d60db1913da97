//! A follower that has lost its leader tells its clients to go elsewhere.

use std::time::Duration;

use futures::StreamExt;
use quorate_client::pb::v1::{self, lease_client::LeaseClient};
use quorate_types::{Error, Level};
use tokio::time::timeout;
use tonic::Streaming;
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};

use super::service_config::config;
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    node::NodeClient,
};

/// Shorter than a member waits for an election, so only a call that is refused at once ends in this time.
const SHORT: Duration = Duration::from_secs(2);

async fn cluster_and_follower() -> (Cluster, u64) {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let follower = cluster.leader().await % 3 + 1;
    (cluster, follower)
}

/// With these errors, a call was refused and had no effect. Leadership may have moved to the member before it was cut off.
fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::NoLeader | Error::NoQuorum)
}

async fn renewal_error(member: &NodeClient) -> v1::ErrorDetail {
    let mut request = tonic::Request::new(futures::stream::iter([v1::LeaseKeepAliveRequest { id: 7 }]));
    request.set_timeout(SHORT);
    let mut responses = LeaseClient::new(member.channel()).keep_alive(request).await.unwrap().into_inner();
    responses.message().await.unwrap().unwrap().error.unwrap()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn it_refuses_reads_writes_and_renewals_without_waiting_until_it_has_a_leader_again() {
    let (cluster, follower) = cluster_and_follower().await;
    let member = cluster.node(follower).within(SHORT);
    cluster.network().isolate(follower);

    // A write that waits for the lost leader has an unknown outcome.
    eventually("a write is refused", SOON, async || match member.put("k", "v").await {
        Err(error) if is_refusal(&error) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    for level in [Level::Linearizable, Level::Log, Level::Lease, Level::LeaseOrIndex] {
        let error = member.within(SOON).get("k", level).await.unwrap_err();
        assert!(is_refusal(&error) || error == Error::LeaseExpired, "{level:?}: {error}");
    }
    let renewal = renewal_error(&member).await;
    assert!(renewal.retryable && renewal.reason() != v1::Reason::Deadline, "{renewal:?}");
    member.within(SOON).get("k", Level::Eventual).await.expect("it needs no leader for that");

    cluster.network().heal();
    eventually("it serves again", SOON, async || member.put("k", "v").await.map_err(|e| e.to_string())).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_log_read_that_times_out_does_not_claim_to_have_written() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::stable_leader() }).await;
    let follower = cluster.leader().await % 3 + 1;
    let member = cluster.node(follower);
    // The marker counts as sent only on a connection that is open already.
    eventually("a write", SOON, async || member.put("k", "v").await.map_err(|e| e.to_string())).await;

    cluster.network().isolate(follower);
    let error = member.within(SHORT).get("k", Level::Log).await.unwrap_err();
    assert!(!error.maybe_committed(), "{error}");
}

async fn await_status(updates: &mut Streaming<HealthCheckResponse>, wanted: ServingStatus) {
    let arrival = async { while updates.next().await.unwrap().unwrap().status() != wanted {} };
    timeout(SOON, arrival).await.unwrap_or_else(|_| panic!("the status did not become {wanted:?}"));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_health_check_of_the_service_config_fails_while_the_released_names_pass() {
    let (mut cluster, follower) = cluster_and_follower().await;
    let named = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let readyz = named(config()["healthCheckConfig"]["serviceName"].as_str().unwrap());
    let mut health = HealthClient::new(cluster.node(follower).channel());
    let mut updates = health.watch(readyz.clone()).await.unwrap().into_inner();
    await_status(&mut updates, ServingStatus::Serving).await;

    cluster.network().isolate(follower);
    await_status(&mut updates, ServingStatus::NotServing).await;
    let expected = [
        (readyz, ServingStatus::NotServing),
        (named(""), ServingStatus::Serving),
        (named("quorate.v1.Kv"), ServingStatus::Serving),
    ];
    for (request, status) in expected {
        assert_eq!(health.check(request.clone()).await.unwrap().into_inner().status(), status, "{request:?}");
    }

    cluster.network().heal();
    await_status(&mut updates, ServingStatus::Serving).await;

    assert_eq!(cluster.stop(follower), Some(0));
    assert!(!cluster.log(follower).contains("shutdown timed out"), "the watch has held up the shutdown");
    await_status(&mut updates, ServingStatus::NotServing).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_leader_with_a_quorum_passes_the_check_of_the_leaders_config() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::stable_leader() }).await;
    let config: serde_json::Value =
        serde_json::from_str(include_str!("../../../../proto/service_config_leader.json")).unwrap();
    let watch = async |id| {
        let service = config["healthCheckConfig"]["serviceName"].as_str().unwrap().to_owned();
        let mut health = HealthClient::new(cluster.node(id).channel());
        health.watch(HealthCheckRequest { service }).await.unwrap().into_inner()
    };
    let leader = cluster.leader().await;
    let successor = leader % 3 + 1;

    let mut of_leader = watch(leader).await;
    let mut of_successor = watch(successor).await;
    await_status(&mut of_leader, ServingStatus::Serving).await;
    await_status(&mut of_successor, ServingStatus::NotServing).await;

    cluster.cli(&["transfer-leader", &successor.to_string()]).expect(0);
    await_status(&mut of_leader, ServingStatus::NotServing).await;
    await_status(&mut of_successor, ServingStatus::Serving).await;

    cluster.network().isolate(successor);
    await_status(&mut of_successor, ServingStatus::NotServing).await;
}
