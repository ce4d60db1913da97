//! Starting and stopping an embedded member, in any order.

use std::{fs, future::pending, sync::Arc, time::Duration};

use futures::{FutureExt, future::try_join_all};
use quorate::{Config, Error, KeyRange, Loss, Node, StartCause, node::Disks};
use quorate_common::env::Env;
use tokio::{net::TcpStream, runtime::Builder, sync::oneshot, time::timeout};

use super::start;
use crate::{
    node_and_client::member::soon,
    support::{NEVER, SOON, embedded, eventually, members::Members, ports::free_addr, with_quorum},
};

#[tokio::test]
async fn a_shutdown_hands_over_the_election_and_leaves_every_queue() -> Result<(), Error> {
    let cluster = start(3).await?;
    let (node, client) = (cluster.node(1), embedded::client(&cluster));
    let taken = client.lock("taken").await?;
    let _registration = node.register("services/1", "").ttl(NEVER).await?;
    let (leader, waiter) = (node.clone(), node.clone());
    let leading = tokio::spawn(async move {
        leader.elect("job").ttl(NEVER).run(async |_| pending::<Result<(), Error>>().await).await
    });
    let waiting = tokio::spawn(async move { waiter.lock("taken").ttl(NEVER).await.map(drop) });
    let keys = async || client.range(KeyRange::all()).await.unwrap().result.count;
    eventually("all four have their keys", SOON, async || {
        (keys().await == 4).then_some(()).ok_or(String::new())
    })
    .await;

    node.shutdown().await?;
    assert_eq!(keys().await, 1, "only {taken:?} is left");
    assert_eq!(
        [leading.await.unwrap(), waiting.await.unwrap()],
        [Err(Error::ShuttingDown), Err(Error::ShuttingDown)]
    );
    Ok(())
}

#[tokio::test]
async fn a_shutdown_releases_only_the_locks_that_their_holders_drop() -> Result<(), Error> {
    let cluster = start(3).await?;
    let (node, client) = (cluster.node(1), embedded::client(&cluster));
    let (dropped, kept) = (node.lock("dropped").ttl(NEVER).await?, node.lock("kept").ttl(NEVER).await?);
    tokio::spawn(async move { dropped.lost().cancelled().await });
    node.shutdown().await?;
    assert_eq!(kept.loss(), Some(Loss::ShuttingDown));
    assert!(client.lock("dropped").wait(Duration::ZERO).await.is_ok());
    assert!(client.lock("kept").wait(Duration::ZERO).await.is_err(), "its holder may still be working");
    Ok(())
}

#[tokio::test]
async fn a_cancelled_start_or_shutdown_leaves_nothing_behind() -> Result<(), Error> {
    let (dir, peers) = (tempfile::tempdir().unwrap(), [free_addr(), free_addr()]);
    let config = |own: &String| embedded::patient(Config::replica(dir.path().join(own), own, &peers));
    let listens = async || TcpStream::connect(&peers[0]).await.map_err(|error| error.to_string());
    tokio::select! {
        started = Node::start(config(&peers[0])) => panic!("the other replica is missing: {started:?}"),
        _ = eventually("the replica listens", SOON, listens) => {}
    }
    let mut nodes = try_join_all(peers.iter().map(|own| Node::start(config(own)))).await?;
    nodes[0].put("key", "value").await?;
    let second = Node::try_start(config(&peers[0])).await.unwrap_err();
    assert_eq!(second.cause(), StartCause::DataDirInUse);

    assert!(nodes.remove(0).shutdown().now_or_never().is_none());
    nodes.push(Node::start(config(&peers[0])).await?);
    nodes[1].ready().await?;
    assert!(with_quorum(async || nodes[1].get("key").await).await?.value().is_some());
    try_join_all(nodes.iter().map(Node::shutdown)).await.map(drop)
}

/// The kept handle stands for any task that ends a moment after the shutdown.
#[tokio::test]
async fn a_start_waits_until_a_stopped_member_has_closed_its_files() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let config = embedded::alone(dir.path(), &free_addr());
    let stopped = Node::start(config.clone()).await?;
    stopped.put("key", "value").await?;
    stopped.shutdown().await?;

    let patient = Config { shutdown_timeout: NEVER, ..config.clone() };
    let mut starting = Node::start_on(Arc::new(Disks), Env::real(), patient);
    let early = (&mut starting).now_or_never();
    assert!(early.is_none(), "{early:?}");

    let impatient = Config { shutdown_timeout: Duration::from_millis(100), ..config };
    let refused = Node::try_start(impatient).await.unwrap_err();
    assert_eq!(refused.cause(), StartCause::DataDirInUse);
    assert!(refused.to_string().contains("drop all its handles"), "{refused}");

    drop(stopped);
    let node = soon(starting).await?;
    assert!(node.get("key").await?.value().is_some());
    node.shutdown().await
}

#[tokio::test]
async fn a_start_waits_neither_for_a_running_member_nor_for_other_data() -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let config =
        Config { shutdown_timeout: NEVER, ..embedded::alone(&dir.path().join("data"), &free_addr()) };
    let start = || soon(Node::start_on(Arc::new(Disks), Env::real(), config.clone()));

    let first = start().await?;
    let refused = start().await.unwrap_err();
    assert!(refused.to_string().contains("in use by a member in this process"), "{refused}");

    first.shutdown().await?;
    fs::rename(&config.data_dir, dir.path().join("old")).unwrap();
    start().await?.shutdown().await
}

#[tokio::test]
async fn a_start_that_is_cancelled_after_its_admission_is_resumed_under_the_same_id() -> Result<(), Error> {
    let (dir, peers) = (tempfile::tempdir().unwrap(), [free_addr(), free_addr()]);
    let config =
        |own: &String, peers: &[String]| embedded::patient(Config::replica(dir.path().join(own), own, peers));
    let alone = Node::start(config(&peers[0], &peers[..1])).await?;
    alone.ready().await?;
    alone.shutdown().await?;
    drop(alone);
    let first = Node::start(config(&peers[0], &peers)).await?;

    let mut starting = Box::pin(Node::start(config(&peers[1], &peers)));
    let mut members = Vec::new();
    while members.len() < 2 {
        tokio::select! {
            biased;
            changed = first.members_changed(&members) => members = changed?,
            started = &mut starting => panic!("the admission was not noticed: {started:?}"),
        }
    }
    drop(starting);

    let second = Node::start(config(&peers[1], &peers)).await?;
    second.ready().await?;
    assert_eq!((second.id(), first.members_changed(&[]).await?.len()), (2, 2));
    try_join_all([&first, &second].map(Node::shutdown)).await.map(drop)
}

#[tokio::test]
async fn a_member_that_has_left_is_noticed_and_does_not_start_again() -> Result<(), Error> {
    let cluster = start(3).await?;
    let (stayer, leaver) = (cluster.node(1), cluster.node(3));
    let (began, has_begun) = oneshot::channel();
    let noticed = tokio::spawn(async move {
        let mut members = stayer.members_changed(&[]).await?;
        began.send(members.len()).unwrap();
        while members.len() == 3 {
            members = stayer.members_changed(&members).await?;
        }
        Ok::<_, Error>(members.iter().map(|member| member.id).collect::<Vec<_>>())
    });
    assert_eq!(has_begun.await, Ok(3));
    leaver.ready().await?;
    leaver.leave().await?;
    assert_eq!(timeout(SOON, noticed).await.unwrap().unwrap()?, [1, 2]);
    drop(leaver);
    let mut cluster = cluster;
    assert_eq!(cluster.restart(3).await.err(), Some(Error::Removed(3)));
    Ok(())
}

#[tokio::test]
async fn a_member_does_not_leave_while_a_holder_still_works() -> Result<(), Error> {
    let ttl = Duration::from_secs(2);
    let cluster = Members::on_idle_time(|config| {
        embedded::quick_and_stable(config);
        config.shutdown_timeout = ttl * 2;
    })
    .await;
    let (node, rival) = (cluster.node(1), cluster.node(2));
    let guard = node.lock("job").ttl(ttl).await?;
    tokio::select! {
        left = node.leave() => assert!(matches!(left, Err(Error::ChangeRefused(_))), "{left:?}"),
        taken = async { rival.lock("job").await } => panic!("the lock has passed on: {taken:?}"),
    }
    drop(guard);
    node.leave().await
}

#[tokio::test]
async fn a_departure_that_would_take_the_quorum_ends_no_work() -> Result<(), Error> {
    let mut cluster = start(3).await?;
    cluster.stop(3).await?;
    let node = cluster.leader().await?;
    let guard = node.lock("job").ttl(NEVER).await?;
    assert!(matches!(node.leave().await, Err(Error::ChangeRefused(_))));
    assert!(!guard.lost().is_cancelled());
    Ok(())
}

#[test]
fn a_member_whose_runtime_has_ended_says_so() -> Result<(), Error> {
    for mut builder in [Builder::new_multi_thread(), Builder::new_current_thread()] {
        let (dir, runtime) = (tempfile::tempdir().unwrap(), builder.enable_all().build().unwrap());
        let node = runtime.block_on(Node::start(Config::standalone(dir.path())))?;
        runtime.block_on(node.ready().into_future())?;
        drop(runtime);
        let reason = node.failed().now_or_never().expect("the member has failed");
        assert!(reason.contains("runtime has ended"), "{reason}");
        assert!(!*node.readiness().borrow() && !node.is_leader());
    }
    Ok(())
}
