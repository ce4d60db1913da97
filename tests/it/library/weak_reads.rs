//! A client's weak reads leave a member that has lost its leader, unless no other member is better.

use std::time::Duration;

use quorate::{Client, Error, Level, NodeId, Route, testing::Cluster};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::support::{SOON, embedded, eventually};

/// Longer than two of a client's surveys.
const WHILE: Duration = Duration::from_secs(5);

async fn start() -> Result<Cluster, Error> {
    let cluster = embedded::start_with(3, |config| {
        embedded::memory_log(config);
        config.election_timeout_max = Duration::from_secs(1);
    });
    cluster.await
}

async fn server(client: &Client, route: Route) -> NodeId {
    client.get("flag").at(Level::Eventual).route(route).await.expect("a read").evidence.served_by
}

/// Waits until member 1 serves some of the reads, or none.
async fn await_use_of_first(client: &Client, is_used: bool) {
    eventually("the reads move", SOON, async || {
        let mut servers = Vec::new();
        for _ in 0..6 {
            servers.push(server(client, Route::Any).await);
        }
        if servers.contains(&1) == is_used { Ok(()) } else { Err(format!("{servers:?}")) }
    })
    .await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn they_avoid_a_member_only_while_another_has_a_leader() -> Result<(), Error> {
    let cluster = start().await?;
    let client = embedded::client(&cluster);
    await_use_of_first(&client, true).await;

    cluster.isolate(1);
    await_use_of_first(&client, false).await;
    let until = Instant::now() + WHILE;
    while Instant::now() < until {
        assert_ne!(server(&client, Route::Any).await, 1, "no read tries the member again");
        assert_eq!(server(&client, Route::Member(1)).await, 1);
        sleep(Duration::from_millis(50)).await;
    }

    // Without a quorum, no member is better.
    cluster.isolate(2);
    await_use_of_first(&client, true).await;
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn they_return_to_a_member_that_has_a_leader_again() -> Result<(), Error> {
    let cluster = start().await?;
    let client = embedded::client(&cluster);
    await_use_of_first(&client, true).await;

    cluster.isolate(1);
    await_use_of_first(&client, false).await;

    cluster.heal(1);
    await_use_of_first(&client, true).await;
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test]
async fn they_reconnect_to_a_balancer_but_stay_at_a_single_member() -> Result<(), Error> {
    let cluster = start().await?;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let balanced = embedded::connect([listener.local_addr().unwrap().to_string()]);
    let _balancer = AbortOnDropHandle::new(tokio::spawn(balance(listener, cluster.endpoints())));
    let direct = embedded::connect([&cluster.endpoints()[0]]);
    assert_eq!(server(&balanced, Route::Any).await, 1);

    cluster.isolate(1);
    eventually("the reads move", SOON, async || {
        assert_eq!(server(&direct, Route::Any).await, 1);
        if server(&balanced, Route::Any).await == 1 { Err("they stay".to_owned()) } else { Ok(()) }
    })
    .await;
    Ok(())
}

/// Leads each connection to the next member.
async fn balance(listener: TcpListener, members: Vec<String>) {
    for address in members.iter().cycle() {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut member = TcpStream::connect(address).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut client, &mut member).await });
    }
}
