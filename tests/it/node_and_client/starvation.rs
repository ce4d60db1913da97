//! A program that calls its node in a tight loop does not starve the member. Each test has one thread.

use std::time::Duration;

use futures::StreamExt;
use quorate::{
    Error, Grant, KeyRange, LeaseApi, Level, MemberChange, Op, Scan,
    recipes::{Recipes, election, lock},
};
use tokio::task::yield_now;

use super::member::{LONG, Member, grant, options};

/// Tokio lets a task do this many cheap operations without yielding.
const BUDGET: usize = 128;

/// Checks that another task gets to run while `call` is repeated.
async fn assert_yields<T>(what: &str, mut call: impl AsyncFnMut() -> T) {
    yield_now().await;
    let other = tokio::spawn(async {});
    for _ in 0..=BUDGET {
        call().await;
        if other.is_finished() {
            return;
        }
    }
    panic!("a loop of {what} keeps other tasks from running");
}

#[tokio::test]
async fn reads_yield() {
    let member = Member::start().await;
    let node = &member.node;
    let (bounded, session) = (Level::Bounded { max_age: LONG }, Level::Session { min_revision: 0 });
    for level in Level::ALL.into_iter().chain([bounded, session]) {
        assert_yields(&format!("{level:?}"), async || node.get("a").at(level).await).await;
    }
    let scan = || Scan { keys: KeyRange::all(), revision: 0, keys_only: false };
    assert_yields("scans", async || node.scan(scan(), Level::Eventual.into(), options()).await).await;
    assert_yields("status", async || node.status().await).await;
    assert_yields("watches", async || node.watch("a").await).await;
    let lease = grant(node).await;
    assert_yields("keep-alives", async || node.keep_alive(lease, options()).await).await;
}

#[tokio::test]
async fn calls_that_fail_at_once_yield() {
    let member = Member::start().await;
    let (node, client) = (&member.node, member.client());
    node.shutdown().await.expect("a clean shutdown");
    let scan = || Scan { keys: KeyRange::key(""), revision: 0, keys_only: false };
    let session = || Grant { id: 7, ttl: Duration::ZERO, session: true };
    let level = Level::Eventual.into();
    assert_yields("gets", async || node.get("").await).await;
    assert_yields("puts", async || node.put("", "").await).await;
    assert_yields("transactions", async || node.txn().then(Op::get("a")).await).await;
    assert_yields("scans", async || node.scan(scan(), level, options()).await).await;
    assert_yields("backups", async || node.backup(level, options()).await).await;
    assert_yields("hashes", async || node.state_hash(0).await).await;
    assert_yields("watches", async || node.watch("").await).await;
    assert_yields("grants", async || node.grant(session(), options()).await).await;
    assert_yields("keep-alives", async || node.keep_alive(7, options()).await).await;
    assert_yields("lease reads", async || node.time_to_live(7, None, options()).await).await;
    assert_yields("lease lists", async || node.leases(0, 0, options()).await).await;
    assert_yields("locks", async || node.lock("").await).await;
    assert_yields("observers", async || node.observe("", 0).await).await;
    assert_yields("inspections", async || lock::inspect(node, &"".into(), options()).await).await;
    assert_yields("leader reads", async || election::leader(node, &"".into(), options()).await).await;
    assert_yields("handovers", async || node.transfer_leadership().await).await;
    assert_yields("changes", async || node.change_members(MemberChange::Remove(7), false, options()).await)
        .await;
    assert_yields("a client's gets", async || client.get("a").request_id("").await).await;
}

#[tokio::test]
async fn a_watch_with_a_backlog_yields() -> Result<(), Error> {
    let member = Member::start().await;
    let node = &member.node;
    let mut updates = node.watch("a").await?;
    futures::future::try_join_all((0..2 * BUDGET).map(|_| node.put("a", "1").into_future())).await?;
    assert_yields("updates", async || updates.next().await.expect("an update").expect("no error")).await;
    Ok(())
}

/// Regression: a put waited until the readers had ended.
#[tokio::test]
async fn writes_commit_beside_tasks_that_read_without_pause() -> Result<(), Error> {
    let member = Member::start().await;
    let node = &member.node;
    // The bound keeps a failing test from hanging.
    let reader = async || {
        for _ in 0..200_000 {
            if node.get("done").at(Level::Eventual).await?.kv.is_some() {
                return Ok(());
            }
        }
        Err(Error::deadline("the write to become visible"))
    };
    tokio::try_join!(reader(), reader(), node.put("done", "").into_future()).map(drop)
}
