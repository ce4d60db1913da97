//! Cursors that outlive their cluster, or its history.

use std::fs;

use futures::TryStreamExt;
use quorate::{Error, KeyRange, WatchUpdate};
use quorate_client::pb::v1::{self, watch_client::WatchClient};
use quorate_common::pb::metadata::CLUSTER_ID;
use tokio::time::timeout;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn every_watcher_of_a_rebuilt_cluster_gets_an_error() -> Result<(), Error> {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let (old, key) = (connect(&cluster), || KeyRange::key("k"));
    let stored = old.put("k", "old").await?.header;
    let (next, id) = (stored.revision + 1, stored.cluster_id.to_string());
    let mut running = old.watch(key()).from_revision(next).in_cluster(stored.cluster_id).await?;
    running.try_next().await?;

    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("its data");
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    let (new, mut current) = (connect(&cluster), stored.clone());
    while current.revision <= next {
        current = new.put("k", "new").await?.header;
    }

    let ended = timeout(SOON, running.try_next()).await.expect("the watch ends");
    assert!(matches!(ended, Err(Error::WrongCluster(_))), "{ended:?}");
    let resumed = new.watch(key()).from_revision(next).in_cluster(stored.cluster_id).await.map(drop);
    assert!(matches!(resumed, Err(Error::WrongCluster(_))), "{resumed:?}");

    let mut grpc =
        WatchClient::connect(format!("http://{}", cluster.client_addr(1))).await.expect("a connection");
    let mut request = tonic::Request::new(futures::stream::pending::<v1::WatchRequest>());
    request.metadata_mut().insert(CLUSTER_ID, id.parse().expect("digits"));
    assert!(grpc.watch(request).await.is_err_and(|status| status.message().contains("wrong cluster")));

    let watch = ["watch", "k", "--count", "1", "--from-revision", "3"];
    for command in [&watch[..], &["observe", "k", "--after", "2"]] {
        let refused = cluster.cli(&[command, &["--cluster-id", &id, "-o", "json"]].concat()).expect(3);
        assert_eq!(refused.json()["error"]["reason"], "wrong_cluster");
    }
    let own = cluster.cli(&[&watch[..], &["--cluster-id", &current.cluster_id.to_string()]].concat());
    assert_eq!(own.expect(0).stdout, "put\tk\tnew\n");
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn mirrors_and_new_watches_follow_a_store_that_has_gone_back() -> Result<(), Error> {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let snapshot = tempfile::tempdir().expect("a directory");
    cluster.stop(1);
    cluster.copy_data(1, snapshot.path());
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;

    let client = connect(&cluster);
    for _ in 0..10 {
        client.put("flags/payments", "on").await?;
    }
    let synced = client.mirror("flags/").await?;
    let unattended = client.mirror("flags/").await?;

    cluster.kill(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("its data");
    fs::rename(snapshot.path(), cluster.data_dir(1)).expect("the snapshot");
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    cluster.cli(&["put", "flags/payments", "off"]).expect(0);

    assert_eq!(synced.sync().await?.value("flags/payments"), Some(&"off".into()));
    eventually("the other mirror reloads by itself", SOON, async || {
        let is_off = unattended.snapshot().value("flags/payments") == Some(&"off".into());
        is_off.then_some(()).ok_or(format!("{unattended:?}"))
    })
    .await;

    let revision = client.get("k").await?.header.revision;
    let created = client.watch(KeyRange::key("k")).await?.try_next().await?;
    assert!(matches!(&created, Some(WatchUpdate::Created(at)) if at.revision == revision), "{created:?}");
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_quorum_can_tell_that_a_watch_starts_in_the_future() -> Result<(), Error> {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let leader = cluster.leader().await;
    let lagging = cluster.ids().into_iter().find(|id| *id != leader).expect("a follower");
    cluster.network().isolate(lagging);

    let writer = quorate::Client::connect([cluster.client_addr(leader)])?;
    writer.put("k", "1").await?;
    let written = writer.put("k", "2").await?.header.revision;

    // Both watches are ahead of their member, but only the second is ahead of the cluster.
    let creations = [(1, written), (2, written + 100)].map(|(watch_id, start_revision)| {
        let watch = quorate::Watch { start_revision, ..quorate::Watch::new(KeyRange::key("k")) };
        let create = v1::WatchCreate { watch_id, ..watch.into() };
        v1::WatchRequest { request: Some(v1::watch_request::Request::Create(create)) }
    });
    let mut grpc =
        WatchClient::connect(format!("http://{}", cluster.client_addr(lagging))).await.expect("a connection");
    let mut responses = grpc.watch(futures::stream::iter(creations)).await.expect("a stream").into_inner();

    let mut next = async || loop {
        let response = timeout(SOON, responses.message()).await.expect("in time").expect("no error");
        if let Some(response) = response.filter(|response| !response.progress) {
            break response;
        }
    };
    for response in [next().await, next().await] {
        assert!(response.created && !response.canceled, "{response:?}");
    }

    cluster.network().heal();
    let mut outcomes = [next().await, next().await];
    outcomes.sort_by_key(|response| response.watch_id);
    let [served, ended] = outcomes;
    assert_eq!((served.canceled, served.events.len()), (false, 1), "{served:?}");
    assert!(ended.canceled && ended.cancel_message.contains("in the future"), "{ended:?}");

    let refused = cluster.cli(&["watch", "k", "--from-revision", "1000", "-o", "json"]).expect(3);
    assert_eq!(refused.json()["error"]["reason"], "future_revision");
    Ok(())
}
