//! A client's watches and streams when members do not answer.

use std::time::Duration;

use futures::TryStreamExt;
use quorate::{Client, ClientBuilder, Error, KeyRange, WatchUpdate};

use super::member::{assert_refused, next};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    idle_time, ports,
};

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_watch_that_reaches_no_member_fails_in_the_call_and_names_the_cause() -> Result<(), Error> {
    idle_time::start();
    let nobody = ports::free_addr();
    let client = ClientBuilder::new([&nobody]).timeout(Duration::from_secs(1)).build()?;
    assert_refused(client.watch("a").await, "connection", &nobody);
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_watch_starts_on_another_member_if_that_of_the_shared_stream_is_frozen() -> Result<(), Error> {
    let cluster = Cluster::three().await;
    let client = Client::connect(cluster.endpoints())?;
    let member_of = |update| match update {
        WatchUpdate::Created(header) => header.member_id,
        other => panic!("{other:?}"),
    };
    let frozen = member_of(next(&mut client.watch("a").await?).await);
    cluster.pause(frozen);
    assert_ne!(member_of(next(&mut client.watch("b").await?).await), frozen);
    Ok(())
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_stream_of_pairs_continues_at_its_revision_after_its_member_was_killed() -> Result<(), Error> {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = ClientBuilder::new(cluster.endpoints()).timeout(SOON).build()?;
    for key in 0..16 {
        client.put(vec![key], vec![0; 300_000]).await?;
    }

    // Flow control keeps most of the pairs in the member.
    let mut pairs = client.range(KeyRange::all()).stream().await?.map_ok(|pair| pair.key[0]);
    assert_eq!(next(&mut pairs).await, 0);
    client.delete(KeyRange::all()).await?;
    cluster.kill(1);
    cluster.launch(1, &[]);

    assert_eq!(pairs.try_collect::<Vec<_>>().await?, Vec::from_iter(1..16));
    Ok(())
}
