//! Tests of the values that the leader reads to estimate a write. They occupy the queue of point reads, so a write that
//! needs it cannot finish.

use quorate_client::api::LeaseApi;
use quorate_store::state::{EtcdOp, EtcdPut, EtcdTxn};
use quorate_types::{Capacity, Grant, Op, SessionSeq, Txn};

use super::*;

/// Four responses of this size fill the budget.
const VALUE_BYTES: usize = 1 << 20;

/// Starts a member with a budget of 4 MiB for responses, a small value and a large one.
async fn start() -> (Cluster, Node) {
    let cluster = Cluster::start(1, |config| config.index_bytes_max = 16 << 20).await;
    let (node, _) = cluster.roles().await;

    node.put_with(put("small"), within(SOON)).await.unwrap();
    node.put_with(Put { value: vec![1; VALUE_BYTES].into(), ..put("large") }, within(SOON)).await.unwrap();
    eventually("the engine has the large value", || node.inner.state.has_slow_reads().then_some(())).await;
    (cluster, node)
}

/// Stores more keys than a quick estimate visits, and returns their range.
async fn put_many(node: &Node) -> Range {
    for batch in 0..6 {
        let then_ops = (0..100).map(|key| Op::put(format!("many/{batch}/{key}"), "")).collect();
        node.txn_with(Txn { then_ops, ..Txn::default() }, within(SOON)).await.unwrap();
    }
    Range::new(KeyRange::prefix("many/"))
}

async fn occupy_point_reads(node: &Node) -> impl Sized {
    let (admission, call) = (&node.inner.admission, node.inner.base.begin_internal(SOON));
    [admission.point_read(&call).await.unwrap(), admission.point_read(&call).await.unwrap()]
}

async fn until_waiting(node: &Node, writes: usize) {
    let waiting = || {
        let queues = node.inner.admission.queues();
        queues.iter().any(|queue| queue.name == "point_reads" && queue.waiting == writes).then_some(())
    };
    eventually("the estimates wait for the queue of point reads", waiting).await;
}

async fn open_session(node: &Node) -> SessionSeq {
    let granted = node.grant(Grant { id: 0, ttl: 10 * SOON, session: true }, within(SOON)).await.unwrap();
    SessionSeq { id: granted.result.id, seq: 1, ack_below: 1 }
}

/// Puts a key and runs `op`, in one transaction.
async fn write(node: &Node, session: SessionSeq, op: Op) -> Result<(), Error> {
    let txn = Txn { then_ops: vec![Op::put("claim", ""), op], ..Txn::default() };
    node.txn_with(txn, CallOptions { session: Some(session), ..within(SOON) }).await.map(drop)
}

#[tokio::test]
async fn estimates_wait_for_point_reads_and_delay_no_other_write() {
    // One origin has fewer permits for slow writes than this.
    const READERS: usize = 10;
    let (_cluster, node) = start().await;
    let many = put_many(&node).await;
    let occupied = occupy_point_reads(&node).await;

    let read = async |_| write(&node, open_session(&node).await, Op::Range(many.clone())).await;
    let others = async {
        until_waiting(&node, READERS).await;

        let range = KeyRange::prefix("lock/");
        let keys_only = Range { keys_only: true, ..get("large") };
        for op in [Op::put("k", "v"), Op::Range(Range::new(range)), Op::Range(keys_only)] {
            write(&node, open_session(&node).await, op).await.unwrap();
        }
        drop(occupied);
    };

    let (read, ()) = tokio::join!(futures::future::try_join_all((0..READERS).map(read)), others);
    read.unwrap();
}

#[tokio::test]
async fn the_estimate_of_a_copy_waits_for_point_reads() {
    let (_cluster, node) = start().await;
    let occupied = occupy_point_reads(&node).await;

    let copy = EtcdPut { put: Put { value: "".into(), ..put("large") }, keep_value: true, keep_lease: false };
    let op = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Put(copy)));
    let release = async {
        until_waiting(&node, 1).await;
        drop(occupied);
    };

    let (copied, ()) = tokio::join!(node.transact_whole(op, within(SOON), |_| Ok(())), release);
    copied.unwrap();
}

#[tokio::test]
async fn a_full_budget_rejects_without_reading_and_passes_what_frees_room() {
    let (_cluster, node) = start().await;
    let read_large = async |session| write(&node, session, Op::Range(get("large"))).await;
    let mut full = Vec::new();
    for _ in 0..4 {
        let session = open_session(&node).await;
        read_large(session).await.unwrap();
        full.push(session);
    }

    // A small response still fits.
    write(&node, open_session(&node).await, Op::Range(get("small"))).await.unwrap();

    let _occupied = occupy_point_reads(&node).await;
    let late = open_session(&node).await;
    assert_eq!(Capacity::of(&read_large(late).await.unwrap_err()), Some(Capacity::ResponseMemory));

    // A session replaces its response, and another is closed.
    read_large(SessionSeq { seq: 2, ack_below: 2, ..full[0] }).await.unwrap();
    node.revoke(full[1].id, within(SOON)).await.unwrap();
    read_large(late).await.unwrap();
}
