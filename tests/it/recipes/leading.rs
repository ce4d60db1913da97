//! The loop that stays in an election: `run` and `run_until`.

use std::{
    future::pending,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use quorate::{
    CallOptions, Error, NodeId,
    recipes::{LockOptions, Recipes, Tenure, lock},
    testing::Cluster,
};
use quorate_client::api::Api;
use tokio::{sync::mpsc, task::yield_now, time::timeout};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::fixture::LONG;
use crate::support::{A_WHILE, SOON, embedded, eventually};

const NAME: &str = "boss";
/// A time to live that a test lets run out. A candidate on a busy machine must be able to win within it.
const SHORT: Duration = Duration::from_secs(4);

fn options(ttl: Duration) -> LockOptions {
    LockOptions { ttl, ..LockOptions::new(NAME) }
}

async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    timeout(SOON, future).await.expect("done in time")
}

async fn queue_has(store: &impl Api, length: usize) {
    eventually("the queue", SOON, async || {
        match lock::inspect(store, &NAME.into(), CallOptions::default()).await {
            Ok(state) if state.entries.len() == length => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// A loop in a task of its own, whose work never finishes.
struct Candidate<A: Api> {
    /// Each tenure, with a token that is cancelled when its work is dropped.
    tenures: mpsc::Receiver<(Tenure<A>, CancellationToken)>,
    task: AbortOnDropHandle<Result<(), Error>>,
}

impl<A: quorate::Store> Candidate<A> {
    fn start(store: A, ttl: Duration) -> Candidate<A> {
        let (elected, tenures) = mpsc::channel(16);
        let task = tokio::spawn(async move {
            let work = async move |tenure| {
                let dropped = CancellationToken::new();
                let _on_drop = dropped.clone().drop_guard();
                let _ = elected.send((tenure, dropped)).await;
                pending().await
            };
            store.elect(NAME).ttl(ttl).run(work).await
        });
        Candidate { tenures, task: AbortOnDropHandle::new(task) }
    }

    async fn elected(&mut self) -> (Tenure<A>, CancellationToken) {
        soon(self.tenures.recv()).await.expect("the loop is running")
    }
}

async fn campaigns_again_after_each_loss<A: Api>(store: A) -> Result<(), Error> {
    let mut candidate = Candidate::start(store.clone(), LONG);
    let (first, first_dropped) = candidate.elected().await;
    first.proclaim("ready").await?;
    store.revoke(first.lease(), CallOptions::default()).await?;
    let (second, second_dropped) = candidate.elected().await;
    assert!(first_dropped.is_cancelled() && !first.is_held() && second.token() > first.token());
    assert!(matches!(first.proclaim("late").await, Err(Error::LockLost { .. })));

    // This leaves the lease alive.
    lock::release(&store, second.guard(), CallOptions::default()).await?;
    let (third, _) = candidate.elected().await;
    assert!(second_dropped.is_cancelled() && !second.is_held() && third.is_held());
    Ok(())
}

#[tokio::test]
async fn a_node_and_a_client_campaign_again_after_each_loss() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    campaigns_again_after_each_loss(cluster.node(1)).await?;
    campaigns_again_after_each_loss(embedded::client(&cluster)).await
}

#[tokio::test]
async fn dropping_the_loop_resigns_although_its_tenure_is_kept() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    let mut leader = Candidate::start(embedded::client(&cluster), LONG);
    let (tenure, dropped) = leader.elected().await;
    let mut next = Candidate::start(embedded::client(&cluster), LONG);
    queue_has(&embedded::client(&cluster), 2).await;
    assert!(next.tenures.is_empty());
    drop(leader);
    next.elected().await;
    assert!(dropped.is_cancelled() && !tenure.is_held());
    Ok(())
}

#[tokio::test]
async fn the_work_of_an_isolated_leader_is_dropped_before_the_next_one_starts() -> Result<(), Error> {
    let cluster = embedded::start(3).await?;
    isolate_a_working_candidate(&cluster, cluster.leader().await?.id()).await;

    // A failover delays the successor, and could hide work that ends late. Isolating a follower causes none.
    isolate_a_working_candidate(&cluster, cluster.leader().await?.id() % 3 + 1).await;
    Ok(())
}

async fn isolate_a_working_candidate(cluster: &Cluster, member: NodeId) {
    let mut isolated = Candidate::start(cluster.node(member), SHORT);
    let (_, dropped) = isolated.elected().await;

    cluster.isolate(member);
    let mut next = Candidate::start(cluster.node(member % 3 + 1), LONG);
    let (successor, _) = next.elected().await;
    assert!(dropped.is_cancelled());

    cluster.heal(member);
    drop(next);
    while isolated.elected().await.0.token() < successor.token() {}
}

#[tokio::test]
async fn a_campaign_outlasts_a_cluster_without_a_quorum() -> Result<(), Error> {
    let cluster = embedded::start_with(3, |config| {
        embedded::memory_log(config);
        config.default_timeout = Duration::from_secs(1);
    })
    .await?;
    cluster.isolate(1);
    let mut candidate = Candidate::start(cluster.node(1), SHORT);
    // Meanwhile, the loop's attempts fail in the same way.
    for _ in 0..2 {
        assert!(cluster.node(1).elect("other").await.is_err());
    }
    cluster.heal(1);
    candidate.elected().await;
    Ok(())
}

/// The test's runtime has one thread, so blocking it pauses the work and the keep-alives alike.
#[tokio::test]
async fn work_is_not_polled_again_after_a_pause() -> Result<(), Error> {
    let (cluster, elections) = (embedded::start(1).await?, AtomicU32::new(0));
    let work = async |tenure: Tenure<_>| {
        if elections.fetch_add(1, Ordering::SeqCst) > 0 {
            return Ok::<_, Error>("elected again");
        }
        std::thread::sleep(tenure.remaining());
        yield_now().await;
        Ok("polled after the deadline")
    };
    assert_eq!(soon(embedded::client(&cluster).elect(NAME).ttl(SHORT).run(work)).await?, "elected again");
    Ok(())
}

#[tokio::test]
async fn work_is_restarted_only_after_errors_that_can_heal() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    let (client, invalid) = (embedded::client(&cluster), Error::Invalid("a bug".into()));
    let mut results = [Err(Error::NoQuorum), Ok(7), Err(invalid.clone())].into_iter();
    let mut work = |_| std::future::ready(results.next().expect("no further election"));
    assert_eq!(soon(client.elect(NAME).ttl(LONG).run(&mut work)).await, Ok(7));
    assert_eq!(soon(client.elect(NAME).ttl(LONG).run(&mut work)).await, Err(invalid));
    assert!(client.try_lock(options(LONG)).await?.is_some(), "the loop has not resigned");
    Ok(())
}

#[tokio::test]
async fn a_campaign_that_cannot_succeed_ends_the_loop() -> Result<(), Error> {
    let mut cluster = embedded::start(1).await?;
    let (node, work) = (cluster.node(1), async |_| Ok::<_, Error>(()));
    assert!(matches!(soon(node.elect("").run(work)).await, Err(Error::Invalid(_))));
    assert!(matches!(soon(node.elect(NAME).ttl(Duration::ZERO).run(work)).await, Err(Error::Invalid(_))));

    let mut leader = Candidate::start(node.clone(), SHORT);
    leader.elected().await;
    let _other = node.elect("other").ttl(LONG).await?;
    let impatient = node.elect("other").wait(A_WHILE).run(work);
    assert_eq!(soon(impatient).await, Err(Error::deadline(quorate_types::phrases::THE_LOCK)));

    cluster.stop(1).await?;
    let ended = soon(leader.task).await.expect("no panic");
    assert!(matches!(ended, Err(Error::ShuttingDown | Error::Stopped(_))), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn a_stopped_loop_has_left_the_queue_when_it_returns() -> Result<(), Error> {
    let cluster = embedded::start(1).await?;
    let client = embedded::client(&cluster);
    let length =
        async || lock::inspect(&client, &NAME.into(), CallOptions::default()).await.map(|q| q.entries.len());
    let [stop_leader, stop_standby] = [(); 2].map(|()| CancellationToken::new());
    let candidate = |stop: &CancellationToken| {
        let stop = stop.clone().cancelled_owned();
        client.elect(NAME).ttl(LONG).run_until(stop, |_| pending::<Result<(), Error>>())
    };
    let standby = async {
        queue_has(&client, 1).await;
        let stop = async {
            queue_has(&client, 2).await;
            stop_standby.cancel();
        };
        assert_eq!(tokio::join!(candidate(&stop_standby), stop).0, Ok(None));
        assert_eq!(length().await, Ok(1));
        stop_leader.cancel();
    };
    assert_eq!(soon(async { tokio::join!(candidate(&stop_leader), standby).0 }).await, Ok(None));
    assert_eq!(length().await, Ok(0));
    Ok(())
}
