//! An embedded member waits where a client would retry.

use std::time::Duration;

use futures::{
    FutureExt,
    future::{poll_fn, try_join, try_join_all},
};
use quorate::{AuthApi, Config, Error, KeyRange, LeaseApi, Level, Node, Op};
use tokio::{
    task::{coop::consume_budget, yield_now},
    time::{sleep, timeout},
};

use crate::{
    node_and_client::member::{LONG, grant, options},
    support::{SOON, embedded, eventually, members::Members},
};

#[tokio::test]
async fn bursts_beyond_the_limits_wait_on_the_leader_and_on_followers() -> Result<(), Error> {
    let cluster = embedded::start_with(3, |config| {
        embedded::memory_log(config);
        config.limits.inflight_writes_max = 4;
        config.limits.inflight_reads_max = 4;
    })
    .await?;

    let burst = async |id| {
        let node = cluster.node(id);
        let lock = node.lock(format!("lock/{id}")).ttl(LONG).await?;
        try_join_all((0..40).map(|_| node.put("a", "").guarded(&lock).into_future())).await?;
        try_join_all((0..40).map(|_| node.get("a").into_future())).await
    };
    try_join_all([1, 2, 3].map(burst)).await?;

    assert_eq!(cluster.node(1).get("a").await?.kv.map(|pair| pair.version), Some(120));
    Ok(())
}

#[tokio::test]
async fn large_writes_enter_the_log_a_few_at_a_time() -> Result<(), Error> {
    // The member shares this test's only thread, so no put can finish before the last one has begun.
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(embedded::patient(Config::standalone(dir.path()))).await?;
    node.put("ready", "").await?;

    let large = try_join_all((0..8).map(|_| node.put("large", vec![0; 300_000]).into_future()));
    let (large, small) = tokio::try_join!(biased; large, node.put("small", "").into_future())?;
    assert!(small.header.revision < large[7].header.revision);
    node.shutdown().await
}

#[tokio::test]
async fn reads_outlast_an_outage_and_probes_report_it() -> Result<(), Error> {
    let cluster = embedded::start_with(3, embedded::memory_log).await?;
    let node = cluster.leader().await?;
    let lease = grant(&node).await;
    cluster.isolate(node.id());

    // A read that runs out of time names the cause.
    eventually("the outage is noticed", SOON, async || {
        match node.get("a").timeout(Duration::from_millis(500)).await {
            Err(Error::NoQuorum | Error::NoLeader) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    let heal = async {
        let verdict = timeout(Duration::from_secs(4), node.readyz()).await.expect("a probe does not wait");
        assert!(!verdict.is_ok() && node.livez().await.is_ok());
        sleep(Duration::from_millis(200)).await;
        cluster.heal(node.id());
        Ok(())
    };
    tokio::try_join!(
        node.get("a").into_future(),
        node.get("a").at(Level::Lease).into_future(),
        node.txn().then(Op::get("a")).into_future(),
        node.time_to_live(lease, None, options()),
        node.keep_alive(lease, options()),
        node.leases(0, 0, options()),
        node.users(options()),
        heal,
    )?;
    Ok(())
}

#[tokio::test]
async fn weak_reads_do_not_queue_behind_those_that_wait_for_a_leader() -> Result<(), Error> {
    let mut members = Members::on_idle_time(|config| {
        embedded::memory_log(config);
        config.limits.inflight_reads_max = 4;
    })
    .await;
    members.stop(2).await;
    members.stop(1).await;
    let node = members.node(3);

    let strong = [Level::Linearizable, Level::Lease, Level::Log].repeat(8);
    let strong = try_join_all(strong.into_iter().map(|level| node.get("a").at(level).into_future()));
    let of_leases = try_join_all((1..8).map(|lease| node.time_to_live(lease, None, options())));
    let weak = async {
        let time = Duration::from_millis(500);
        sleep(time).await;
        node.get("a").at(Level::Eventual).timeout(time).await?;
        node.range(KeyRange::all()).at(Level::Eventual).timeout(time).await
    };

    tokio::select! {
        ended = try_join(strong, of_leases) => panic!("there is no quorum: {ended:?}"),
        weak = weak => weak.map(drop),
    }
}

#[tokio::test]
async fn a_read_that_waits_for_a_leader_does_not_poll() {
    let mut members = Members::on_idle_time(embedded::memory_log).await;
    members.stop(2).await;
    members.stop(1).await;

    let node = members.node(3).clone();
    let polls = tokio::spawn(async move {
        let mut read = node.get("a").timeout(node.config().heartbeat * 40).into_future();
        let mut polls = 0;
        let counted = poll_fn(|cx| {
            polls += 1;
            read.poll_unpin(cx)
        });
        counted.await.expect_err("there is no quorum");
        polls
    });

    let polls = polls.await.unwrap();
    assert!(polls < 10, "{polls}");
}

#[tokio::test]
async fn a_shutdown_ends_a_read_that_waits() -> Result<(), Error> {
    let cluster = embedded::start_with(2, embedded::memory_log).await?;
    let node = cluster.leader().await?;
    cluster.isolate(node.id());

    let stop = async {
        sleep(Duration::from_secs(1)).await;
        node.shutdown().await
    };
    let (read, stopped) = tokio::join!(timeout(SOON / 2, node.get("a")), stop);
    assert!(read.expect("the read ends before its deadline").is_err());
    stopped
}

/// This happens to some of the calls in a long `buffer_unordered`.
#[tokio::test]
async fn calls_finish_although_others_in_their_task_use_up_its_budget() -> Result<(), Error> {
    let cluster = embedded::start_with(1, embedded::memory_log).await?;
    let node = cluster.node(1);

    // If this thread is preempted, the member can answer both calls within their first poll.
    let mut calls = loop {
        let mut calls = try_join(node.put("a", "").into_future(), node.get("a").into_future());
        yield_now().await;
        if (&mut calls).now_or_never().is_none() {
            break calls;
        }
    };

    let starved = poll_fn(|cx| {
        while consume_budget().now_or_never().is_some() {}
        calls.poll_unpin(cx)
    });
    timeout(SOON, starved).await.expect("the calls finish").map(drop)
}
