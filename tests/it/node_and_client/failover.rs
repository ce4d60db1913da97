//! The start of a client's watch when members do not answer.

use std::time::Duration;

use quorate::{Client, ClientBuilder, Error, WatchUpdate};

use super::member::{assert_refused, next};
use crate::support::{cluster::Cluster, idle_time, ports};

#[tokio::test]
async fn a_watch_that_reaches_no_member_fails_in_the_call_and_names_the_cause() -> Result<(), Error> {
    idle_time::start();
    let nobody = ports::free_addr();
    let client = ClientBuilder::new([&nobody]).timeout(Duration::from_secs(1)).build()?;
    assert_refused(client.watch("a").await, "connection", &nobody);
    Ok(())
}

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
