//! An embedded member's writes, while leaders fail and tasks compete.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use futures::{
    FutureExt, TryStreamExt,
    future::{join_all, try_join_all},
};
use quorate::{Bytes, Error, KeyRange, Store, testing::Cluster};
use tokio::time::{advance, sleep, timeout};

use super::start;
use crate::{
    recipes::faulty::Faulty,
    support::{SOON, embedded, members::Members, with_quorum},
};

/// Works with a `Node` and with a `Client`.
async fn increment(store: &impl Store) -> Result<usize, Error> {
    let number = |value: &Bytes| str::from_utf8(value).unwrap().parse::<usize>().unwrap();
    let next = store.update("counter", |old| (old.as_ref().map_or(0, number) + 1).to_string()).await?;
    Ok(number(&next.result))
}

#[tokio::test]
async fn writes_outlast_the_loss_of_leaders_and_count_once() -> Result<(), Error> {
    let (cluster, is_over) = (start(3).await?, AtomicBool::new(false));
    let nodes = cluster.nodes();
    let write = async |index: usize| {
        let (key, mut puts) = (format!("key/{index}"), 0);
        while !is_over.load(Relaxed) {
            nodes[index % 3].put(key.clone(), "").await?;
            puts += 1;
        }
        let read = with_quorum(async || nodes[0].get(key.clone()).await).await?;
        assert_eq!(read.kv.map_or(0, |pair| pair.version), puts);
        Ok::<_, Error>(())
    };
    tokio::try_join!(try_join_all((0..6).map(write)), depose_leaders(&cluster, &is_over)).map(drop)
}

async fn depose_leaders(cluster: &Cluster, is_over: &AtomicBool) -> Result<(), Error> {
    for _ in 0..3 {
        let leader = cluster.leader().await?;
        leader.put("before", "").await?;
        cluster.isolate(leader.id());
        cluster.leader().await?.put("after", "").await?;
        cluster.heal(leader.id());
        leader.ready().await?;
    }
    is_over.store(true, Relaxed);
    Ok(())
}

/// Moves money between two of three accounts until the test is over. Returns the number of transfers.
async fn transfer(store: impl Store, keys: [&'static str; 2], is_over: &AtomicBool) -> Result<i64, Error> {
    let accounts = store.typed::<i64>();
    let mut transfers = 0;
    while !is_over.load(Relaxed) {
        let pay = |[from, to]: [Option<i64>; 2]| {
            Ok::<_, Error>([Some(from.unwrap_or(0) - 1), Some(to.unwrap_or(0) + 1)])
        };
        accounts.update_many(keys, pay).await?;
        transfers += 1;

        let all = accounts.range(KeyRange::prefix("bank/")).stream().await?;
        assert_eq!(all.try_fold(0, async |sum, account| Ok(sum + account.value)).await?, 0);
    }
    Ok(transfers)
}

#[tokio::test]
async fn transfers_keep_their_sum_and_count_once_through_failovers() -> Result<(), Error> {
    let cluster = start(3).await?;
    let is_over = AtomicBool::new(false);
    let [a, b, c] = ["bank/a", "bank/b", "bank/c"];

    let (a_to_b, b_to_a, b_to_c, c_to_a, ()) = tokio::try_join!(
        transfer(cluster.node(1), [a, b], &is_over),
        transfer(cluster.node(1), [b, a], &is_over),
        transfer(cluster.node(2), [b, c], &is_over),
        transfer(embedded::client(&cluster), [c, a], &is_over),
        depose_leaders(&cluster, &is_over),
    )?;

    let accounts = cluster.node(3).typed::<i64>();
    assert_eq!(accounts.get(a).await?.into_value(), Some(b_to_a + c_to_a - a_to_b));
    assert_eq!(accounts.get(c).await?.into_value(), Some(b_to_c - c_to_a));
    Ok(())
}

#[tokio::test]
async fn updates_of_one_key_through_one_handle_do_not_conflict() -> Result<(), Error> {
    let cluster = embedded::start_with(1, embedded::memory_log).await?;
    let (node, client) = (cluster.node(1), embedded::client(&cluster));
    let before = node.status().await.header.applied_index;
    assert_eq!(try_join_all((0..50).map(|_| increment(&node))).await?, Vec::from_iter(1..=50));
    let entries = node.status().await.header.applied_index - before;
    assert!(entries < 60, "each conflict costs a log entry, and there are {entries}");
    assert_eq!(try_join_all((0..50).map(|_| increment(&client))).await?, Vec::from_iter(51..=100));
    Ok(())
}

#[tokio::test]
async fn one_slow_attempt_does_not_end_an_update() -> Result<(), Error> {
    let cluster = Members::alone_on_idle_time().await;
    let store = Faulty::new(cluster.node(1));

    // As during an election, the first attempt uses more than half of the time, and then loses.
    store.delay_reads(Duration::from_millis(3200));
    let mine = store.update("key", |old| old.unwrap_or("mine".into())).timeout(Duration::from_secs(6));
    let theirs = async {
        sleep(Duration::from_secs(1)).await;
        store.delay_reads(Duration::ZERO);
        cluster.node(1).put("key", "theirs").await
    };

    let (updated, _) = tokio::try_join!(mine.into_future(), theirs)?;
    assert_eq!(updated.result, "theirs");
    assert_eq!(store.take_calls(), ["range", "txn", "range", "txn"]);
    Ok(())
}

#[tokio::test]
async fn a_burst_that_outlasts_its_timeout_stays_in_order_and_blames_its_own_queue() -> Result<(), Error> {
    let cluster = Members::alone_on_idle_time().await;
    let runs = AtomicU64::new(0);
    let node = cluster.node(1);
    let slow = |_| {
        runs.fetch_add(1, Relaxed);
        // The first poll moves the clock.
        advance(Duration::from_millis(20)).now_or_never();
        ""
    };
    let burst = (0..400).map(|_| node.update("counter", slow).timeout(Duration::from_secs(4)).into_future());
    let errors = Vec::from_iter(join_all(burst).await.into_iter().filter_map(Result::err));
    let queued =
        errors.iter().filter(|error| error.to_string().contains("in this handle's own queue")).count();
    // The last update that gets its turn can run out of time too.
    assert!(queued >= 200 && errors.len() <= queued + 1, "{errors:?}");
    assert!(runs.load(Relaxed) <= 400 - queued as u64, "a closure has run twice");
    Ok(())
}

#[tokio::test]
async fn an_update_waits_for_a_quorum_and_the_leader_is_known_to_be_gone() -> Result<(), Error> {
    let cluster = start(3).await?;
    let leader = cluster.leader().await?;
    let mut members = leader.members();
    (1..=3).for_each(|id| cluster.isolate(id));
    while members.iter().any(|member| member.is_leader) {
        members = timeout(SOON, leader.members_changed(&members)).await.expect("no leader")?;
    }
    let heal = async {
        assert!(leader.get("key").timeout(Duration::from_millis(300)).await.is_err());
        (1..=3).for_each(|id| cluster.heal(id));
    };
    let update = async { leader.update("key", |_| "value").timeout(SOON).await };
    tokio::join!(biased; update, heal).0.map(drop)
}
