//! Tests semaphores whose callers give different numbers of permits.

use std::time::Duration;

use quorate_client::{api::KvApi, recipes::lock};
use quorate_types::{CallOptions, Held, LockKey, LockMode::Permits, Op, Put, Txn};
use tokio::time::timeout;

use super::fixture::{Contender, LONG, Nodes, acquire_of};

/// Less than the time until a waiter with an entry ahead polls, so only a watch can wake it that soon.
const BEFORE_A_POLL: Duration = Duration::from_secs(8);

async fn woken(waiter: Contender) -> Held {
    timeout(BEFORE_A_POLL, waiter.granted()).await.expect("the waiter is woken")
}

async fn listed_holders(nodes: &Nodes, name: &str) -> usize {
    let state = lock::inspect(nodes.node(0), &name.to_owned().into(), CallOptions::default()).await;
    state.expect("a state").entries.iter().filter(|entry| entry.holds).count()
}

async fn is_free(nodes: &Nodes, name: &str, permits: u32) -> bool {
    let request = acquire_of(name, nodes.lease(LONG).await, Permits(permits));
    let tried = lock::try_acquire(nodes.node(0), request, CallOptions::default()).await;
    tried.expect("an answer").1.is_some()
}

#[tokio::test]
async fn a_caller_enters_only_within_the_lowest_number() {
    let nodes = Nodes::three().await;
    let cases: [(&[u32], u32, bool); 6] = [
        (&[1], 3, false),
        (&[3], 1, false),
        (&[2], 3, true),
        (&[3], 2, true),
        (&[2, 3], 3, false),
        (&[3, 2], 3, false),
    ];

    for (case, (holders, permits, enters)) in cases.into_iter().enumerate() {
        let name = format!("pool-{case}");
        for &number in holders {
            assert!(is_free(&nodes, &name, number).await, "{holders:?}");
        }

        assert_eq!(is_free(&nodes, &name, permits).await, enters, "{permits} behind {holders:?}");
        assert_eq!(listed_holders(&nodes, &name).await, holders.len() + usize::from(enters));
    }
}

#[tokio::test]
async fn waiters_wake_when_the_lowest_number_leaves() {
    let nodes = Nodes::on_idle_time().await;
    let lowest = nodes.contend(0, "pool", Permits(1)).await.held();
    let mut waiters = Vec::new();
    for which in 0..4 {
        waiters.push(nodes.contend(which, "pool", Permits(3)).await);
    }
    assert_eq!(waiters.iter().map(Contender::position).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_eq!(listed_holders(&nodes, "pool").await, 1);

    let mut last = waiters.pop().expect("a waiter");
    nodes.release(&lowest).await.expect("the lock is held");
    for waiter in waiters {
        woken(waiter).await;
    }
    assert!(last.is_still_waiting().await);
    assert_eq!(listed_holders(&nodes, "pool").await, 3);
}

#[tokio::test]
async fn a_deletion_that_leaves_the_lowest_number_reached_grants_nothing() {
    let nodes = Nodes::on_idle_time().await;
    nodes.contend(0, "pool", Permits(2)).await.held();
    let second = nodes.contend(1, "pool", Permits(5)).await.held();
    let third = nodes.contend(2, "pool", Permits(5)).await;
    let mut fourth = nodes.contend(0, "pool", Permits(5)).await;

    nodes.release(&second).await.expect("the lock is held");
    let third = woken(third).await;
    assert!(fourth.is_still_waiting().await);

    nodes.release(&third).await.expect("the lock is held");
    woken(fourth).await;
}

#[tokio::test]
async fn a_lower_number_beyond_the_newest_entries_applies() {
    let nodes = Nodes::on_idle_time().await;
    let lowest = nodes.contend(0, "pool", Permits(1)).await.held();
    let put = |session| {
        let key = LockKey { name: "pool".into(), session, mode: Permits(100) }.encode();
        Op::Put(Put { key, value: "".into(), lease: 0, prev_kv: false })
    };
    let others = Txn { then_ops: (1000..1070).map(put).collect(), ..Txn::default() };
    nodes.node(0).txn_with(others, CallOptions::default()).await.expect("written");

    assert!(!is_free(&nodes, "pool", 100).await);
    let waiter = nodes.contend(1, "pool", Permits(100)).await;
    assert_eq!(waiter.position(), 71);

    nodes.release(&lowest).await.expect("the lock is held");
    woken(waiter).await;
}
