//! Watches whose keys never change.

use std::time::Duration;

use futures::TryStreamExt;
use quorate::{CallOptions, KvApi, WatchUpdate};
use tokio::time::{sleep, timeout};

use crate::support::{SOON, cluster::Cluster, load::connect};

/// The shortest history that members keep by default.
const HISTORY_KEPT_MIN: Duration = Duration::from_secs(10);

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn they_can_move_after_the_shortest_default_history_was_compacted() {
    let mut cluster = Cluster::three().await;
    let client = connect(&cluster);
    let mut watches = Vec::new();
    let mut member = 0;
    for key in ["first", "second"] {
        let mut watch = client.watch(key).await.unwrap();
        let Some(WatchUpdate::Created(header)) = watch.try_next().await.unwrap() else {
            panic!("not created")
        };
        member = header.member_id;
        watches.push((key, tokio::spawn(async move { watch.try_next().await })));
    }

    let mut revision = 0;
    for _ in 0..3 {
        revision = client.put("busy", "x").await.unwrap().header.revision;
    }
    sleep(HISTORY_KEPT_MIN).await;
    client.compact(revision, CallOptions::default()).await.unwrap();
    cluster.kill(member);

    for (key, next) in watches {
        client.put(key, "changed").timeout(SOON).await.unwrap();
        let update = timeout(SOON, next).await.unwrap().unwrap();
        assert!(matches!(update, Ok(Some(WatchUpdate::Events { .. }))), "{key}: {update:?}");
    }
}
