//! Watches for which a member has no room.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use quorate::{Error, NodeId, WatchStream, WatchUpdate, testing::Cluster};
use tokio::time::timeout;

use crate::support::{SOON, embedded, eventually};

async fn one_watch_per_member() -> Result<Cluster, Error> {
    embedded::start_with(3, |config| config.limits.watches_max = 1).await
}

/// Returns the member that has sent the next update.
async fn next_sender(watch: &mut WatchStream) -> Result<NodeId, Error> {
    let update = timeout(SOON, watch.try_next()).await.expect("an update in time")?;
    match update.expect("the watch is open") {
        WatchUpdate::Created(header) | WatchUpdate::Progress(header) | WatchUpdate::Events { header, .. } => {
            Ok(header.member_id)
        }
    }
}

/// Uses up the room of all members but `spared`.
async fn fill_others(cluster: &Cluster, spared: NodeId) -> Result<Vec<WatchStream>, Error> {
    let mut fillers = Vec::new();
    for node in cluster.nodes().iter().filter(|node| node.id() != spared) {
        fillers.push(node.watch("filler").await?);
    }
    Ok(fillers)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_new_watch_tries_every_member_and_moves_no_other_watch() -> Result<(), Error> {
    let cluster = one_watch_per_member().await?;
    let client = embedded::client(&cluster);

    let mut watches = Vec::new();
    for _ in 0..3 {
        let mut watch = client.watch("key").await?;
        watches.push((next_sender(&mut watch).await?, watch));
    }
    let members: BTreeSet<_> = watches.iter().map(|(member, _)| *member).collect();
    assert_eq!(members.len(), 3);
    assert!(matches!(client.watch("key").await, Err(Error::Overloaded { .. })));

    client.put("key", "changed").await?;
    for (member, watch) in &mut watches {
        assert_eq!(next_sender(watch).await?, *member);
    }
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_resumed_watch_fails_if_no_member_has_room() -> Result<(), Error> {
    let mut cluster = one_watch_per_member().await?;
    let mut watch = embedded::client(&cluster).watch("key").await?;
    let member = next_sender(&mut watch).await?;
    let _fillers = fill_others(&cluster, member).await?;

    cluster.stop(member).await?;
    let end = next_sender(&mut watch).await;
    assert!(matches!(end, Err(Error::Overloaded { .. })), "{end:?}");
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_mirror_is_out_of_contact_until_a_member_has_room() -> Result<(), Error> {
    let cluster = one_watch_per_member().await?;
    let mut fillers = fill_others(&cluster, 0).await?;
    let client = embedded::client(&cluster);
    let mut mirror = client.mirror("flags/").await?;

    client.put("flags/dark", "on").await?;
    eventually("the mirror loses contact", SOON, async || {
        if mirror.is_in_contact() { Err(format!("{mirror:?}")) } else { Ok(()) }
    })
    .await;

    fillers.pop();
    while mirror.snapshot().value("flags/dark").is_none() {
        timeout(SOON, mirror.changed()).await.expect("a change in time")?;
    }
    Ok(())
}
