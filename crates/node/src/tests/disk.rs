//! Tests of full disks, using clusters with simulated free space.

use std::sync::atomic::AtomicU64;

use futures::FutureExt;
use openraft::{async_runtime::WatchReceiver, storage::RaftStateMachine};
use quorate_client::{Store, api::LeaseApi};
use quorate_raft::space::{Headroom, Purpose};
use quorate_store::state::{EtcdOp, EtcdPut, EtcdTxn, Operation};
use quorate_types::{Compare, CompareTarget, Delete, Grant, MemberChange, NewMember, Operator, Txn};

use super::*;
use crate::capacity::waste::REWRITE_BYTES_MIN;

/// A disk with `mib` MiB free. The default reserve is 128 MiB.
fn mib(mib: u64) -> FreeSpace {
    FreeSpace { bytes: mib << 20, ..FreeSpace::UNLIMITED }
}

async fn delete(node: &Node) -> Result<(), Error> {
    let delete = Delete { keys: KeyRange::key("k"), prev_kv: false };
    node.delete_with(delete, within(SOON)).await.map(drop)
}

async fn write(node: &Node) -> Result<(), Error> {
    node.put_with(put("k"), within(SOON)).await.map(drop)
}

/// Writes until the result is as expected. Free space is measured once per second.
async fn until(what: &str, node: &Node, expected: impl Fn(&Result<(), Error>) -> bool) {
    let until = tokio::time::Instant::now() + SOON;
    loop {
        let written = write(node).await;
        if expected(&written) {
            return;
        }
        assert!(tokio::time::Instant::now() < until, "{what}: {written:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn is_refused_for(member: NodeId) -> impl Fn(&Result<(), Error>) -> bool {
    move |written| matches!(written, Err(Error::NoSpace { member: low, .. }) if *low == member)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn comparisons_and_leases_cannot_use_up_the_space_for_deletes() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    write(node).await.expect("control: a write");
    cluster.disks[&1].set_free(mib(100));
    until("writes are refused", node, is_refused_for(1)).await;

    let target = CompareTarget::Value(vec![0; 1 << 20].into());
    let compare = Compare { keys: KeyRange::key("k"), operator: Operator::Equal, target };
    let txn =
        Txn { compares: vec![compare], then_ops: vec![quorate_types::Op::delete("k")], ..Txn::default() };
    let compared = node.txn_with(txn, within(SOON)).await.map(drop);
    assert!(is_refused_for(1)(&compared), "{compared:?}");
    let grant = Grant { id: 0, ttl: SOON, session: true };
    let granted = node.grant(grant, within(SOON)).await.map(drop);
    assert!(is_refused_for(1)(&granted), "{granted:?}");
    let why = node.status().await.low_space.expect("a reason").to_string();
    let expected = "disk space is low on member 1: 104857600 bytes are free, 134217728 are kept in reserve (free space on its \
                    disk, or delete keys and compact)";
    assert_eq!(why, expected);
    delete(node).await.expect("deletes succeed");

    cluster.disks[&1].set_free(mib(40));
    eventually("the space is measured", || (node.inner.space.free_bytes() == 40 << 20).then_some(())).await;
    let deleted = delete(node).await;
    assert!(is_refused_for(1)(&deleted), "{deleted:?}");
    let revision = node.inner.state.view().revision;
    KvApi::compact(node, revision, within(SOON)).await.expect("compaction succeeds");

    cluster.disks[&1].set_free(mib(200));
    until("writes succeed again", node, Result::is_ok).await;
    assert_eq!(node.status().await.low_space, None);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_open_session_does_not_keep_the_program_from_deleting_on_a_full_disk() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, _) = cluster.roles().await;
    let program = crate::Embedded::new(leader.clone());
    program.put("k", "v").await.expect("a write, which opens the session");
    cluster.disks.values().for_each(|disk| disk.set_free(mib(100)));
    until("writes are refused", &leader, Result::is_err).await;
    let deleted = program.delete("k").prev_kv().timeout(SOON).await.expect("deletes succeed");
    assert_eq!(deleted.result.prev_kvs.len(), 1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn running_out_of_inodes_counts_as_a_full_disk() {
    let cluster = Cluster::start(1, |_| ()).await;
    cluster.disks[&1].set_free(FreeSpace { inodes: 15, ..FreeSpace::UNLIMITED });
    let refused =
        |written: &_| matches!(written, Err(Error::NoSpace { unit, free: 15, .. }) if unit == "inodes");
    until("writes are refused", &cluster.nodes[0], refused).await;
    delete(&cluster.nodes[0]).await.expect("deletes succeed");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_a_full_disk_waits_and_catches_up() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    let follower = &others[0];
    cluster.disks[&follower.id()].set_free(mib(1));
    eventually("the follower's disk is full", || follower.inner.space.report()).await;
    let before = follower.inner.log.last();
    for _ in 0..20 {
        write(&leader).await.expect("the other members form a quorum");
    }
    assert_eq!(follower.inner.log.last(), before, "the follower stores nothing");
    assert!(follower.status().await.low_space.is_some());

    cluster.disks[&follower.id()].set_free(FreeSpace::UNLIMITED);
    let last = leader.inner.log.last();
    eventually("the follower catches up", || (follower.inner.state.view().applied >= last).then_some(()))
        .await;
}

/// A follower that rejected a delete which the leader had accepted would block every later entry.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn followers_low_on_space_still_store_a_delete_that_the_leader_accepted() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    write(&leader).await.expect("a write");
    for follower in &others {
        cluster.disks[&follower.id()].set_free(mib(20));
        // The leader has not heard about the shortage yet. In production, this happens right after a follower
        // allocates a log segment.
        follower.inner.space.measure().expect("measured");
    }
    delete(&leader).await.expect("the followers store the delete");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn writes_are_refused_before_a_quorum_runs_out_of_space() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    for follower in &others {
        cluster.disks[&follower.id()].set_free(mib(100));
    }
    let by_follower = |written: &_| others.iter().any(|follower| is_refused_for(follower.id())(written));
    until("writes are refused", &leader, by_follower).await;
    delete(&leader).await.expect("deletes succeed");
    cluster.disks[&others[0].id()].set_free(FreeSpace::UNLIMITED);
    until("writes succeed again", &leader, Result::is_ok).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_transfers_leadership() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    cluster.disks[&leader.id()].set_free(mib(1));
    let led = || others.iter().find(|node| node.inner.leadership.leads());
    eventually("another leader", led).await;
    until("writes succeed", &leader, Result::is_ok).await;
}

/// Regression: the leader never handed over, so it never rewrote its state, and writes were refused forever.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_frees_its_space_while_a_follower_is_down() {
    let cluster = Cluster::start(3, |_| ()).await;
    let (leader, others) = cluster.roles().await;
    stop_silently(&others[0]).await;
    let is_needed = || !leader.inner.peers.can_follow_successor(&leader.inner.leadership.voters(), false);
    eventually("the others are no quorum without the leader", || is_needed().then_some(())).await;
    put_values(&leader, 20, 1 << 20).await;
    eventually("the state is large", || (leader.inner.state.size() > 20 << 20).then_some(())).await;
    delete(&leader).await.expect("a delete");
    KvApi::compact(&leader, leader.inner.state.view().revision, within(SOON)).await.expect("a compaction");
    cluster.disks[&leader.id()].set_free(mib(100));
    eventually("the follower takes over", || others[1].inner.leadership.leads().then_some(())).await;
    eventually("the state is small", || (leader.inner.state.size() < REWRITE_BYTES_MIN).then_some(())).await;
    // A simulated disk does not notice that files are removed.
    cluster.disks[&leader.id()].set_free(FreeSpace::UNLIMITED);
    until("writes succeed again", &leader, Result::is_ok).await;
}

/// Starts three members that all have `free` space. Returns once the followers have reported it.
async fn equally_full(free: FreeSpace) -> (Cluster, Node) {
    let cluster = Cluster::start(3, |_| ()).await;
    let (leader, others) = cluster.roles().await;
    for follower in &others {
        cluster.disks[&follower.id()].set_free(free);
        let is_known = || (leader.inner.peers.headroom(follower.id()) < Headroom::Ample).then_some(());
        eventually("the follower reports its space", is_known).await;
    }
    cluster.disks[&leader.id()].set_free(free);
    (cluster, leader)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_to_a_follower_that_is_short_of_space_but_would_accept_more() {
    for (followers, own) in [(130, 100), (100, 20)] {
        let (cluster, leader) = equally_full(mib(followers)).await;
        cluster.disks[&leader.id()].set_free(mib(own));
        let other =
            || cluster.nodes.iter().find(|node| node.id() != leader.id() && node.inner.leadership.leads());
        delete(eventually("another leader", other).await).await.expect("deletes succeed");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn low_disk_space_purges_the_log_up_to_the_snapshot() {
    let cluster = Cluster::start(1, |config| config.snapshot_log_bytes = 16 << 10).await;
    let node = &cluster.nodes[0];
    fill(node, 40).await;
    eventually("a snapshot", || node.inner.snapshots.newest().ok().flatten()).await;
    assert_eq!(node.status().await.first_log_index, 0, "control: the entries are kept for followers");
    cluster.disks[&1].set_free(mib(100));
    let purged = || node.inner.raft.metrics().borrow_watched().purged.map(|at| at.index());
    assert!(eventually("the log is purged", purged).await > 10);
}

/// Regression: just above the reserve, large writes were refused, but nothing freed any space.
#[test_tag::tag(slow)]
#[tokio::test]
async fn space_is_freed_as_soon_as_a_large_write_would_be_refused() {
    let cluster = Cluster::start(1, |config| config.snapshot_log_bytes = 16 << 10).await;
    let node = &cluster.nodes[0];
    fill(node, 40).await;
    eventually("a snapshot", || node.inner.snapshots.newest().ok().flatten()).await;
    set_measured(&cluster, mib(130));
    let large = Put { value: vec![0; 1 << 20].into(), ..put("k") };
    let written = node.put_with(large, within(SOON)).await.map(drop);
    assert!(is_refused_for(1)(&written), "{written:?}");
    eventually("the log is purged", || node.inner.raft.metrics().borrow_watched().purged).await;
}

/// The usual estimate of a snapshot's size is too high here, and does not fit into the free space.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_log_of_deleted_data_is_purged_when_only_a_small_snapshot_fits() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    put_values(node, 20, 1 << 20).await;
    delete(node).await.expect("a delete");
    KvApi::compact(node, node.inner.state.view().revision, within(SOON)).await.expect("a compaction");
    eventually("the compaction ends", || node.inner.capacity.has_removed_history().then_some(())).await;
    assert!(node.inner.state.snapshot_size().is_ok_and(|size| size < 2 << 20));
    set_measured(&cluster, mib(20));
    eventually("the log is purged", || node.inner.raft.metrics().borrow_watched().purged).await;
}

/// Regression: only a growing log caused a new snapshot, and the log cannot grow while writes are refused.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_snapshot_of_deleted_data_is_replaced_when_space_is_low() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    // So much stays that the snapshot is not worth replacing on a disk with room.
    for number in 0..8 {
        node.put(format!("kept/{number}"), vec![0; 1 << 20]).await.expect("a write");
    }
    put_values(node, 20, 1 << 20).await;
    node.inner.capacity.open_snapshot(0).await.expect("a snapshot");
    let size = || node.inner.snapshots.newest().ok().flatten().map(|file| file.size());
    assert!(size() > Some(28 << 20), "control: the snapshot has all versions");
    delete(node).await.expect("deletes succeed");
    KvApi::compact(node, node.inner.state.view().revision, within(SOON)).await.expect("compaction succeeds");
    // Space runs low only after the compaction, because a snapshot taken during it keeps some of the versions.
    let is_small = |size: &u64| *size < 10 << 20;
    eventually("the compaction ends", || node.inner.capacity.has_removed_history().then_some(())).await;
    assert!(node.inner.state.snapshot_size().is_ok_and(|size| is_small(&size)));
    assert!(size() > Some(28 << 20), "control: with enough space, the snapshot stays");
    set_measured(&cluster, mib(100));
    eventually("a small snapshot", || size().filter(is_small)).await;
}

/// The files are far smaller than the log of a busy member, and no further write will cause a snapshot.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_snapshot_that_is_mostly_deleted_data_is_replaced_on_a_large_disk_too() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    put_values(node, 10, 1 << 20).await;
    node.inner.capacity.open_snapshot(0).await.expect("a snapshot");
    let size = || node.inner.snapshots.newest().ok().flatten().map(|file| file.size());
    assert!(size() > Some(10 << 20), "control: the snapshot has all versions");
    delete(node).await.expect("a delete");
    KvApi::compact(node, node.inner.state.view().revision, within(SOON)).await.expect("a compaction");
    eventually("a small snapshot", || size().filter(|size| *size < 8 << 20)).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_snapshot_taken_during_a_compaction_is_replaced_without_a_further_write() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    put_values(node, 4, 1 << 20).await;
    delete(node).await.expect("a delete");
    // No record is removed while the state is pinned.
    let pin = node.inner.raft.with_state_machine(|applier| Box::pin(applier.get_snapshot_builder())).await;
    KvApi::compact(node, node.inner.state.view().revision, within(SOON)).await.expect("a compaction");
    let applied = node.inner.state.view().applied.expect("entries").index;
    let size = async || node.inner.capacity.open_snapshot(applied).await.unwrap().metadata().unwrap().len();
    assert!(size().await > 4 << 20, "control: the snapshot has all versions");
    drop(pin);
    node.defragment(within(SOON)).await.expect("a defragmentation");
    assert!(size().await < 1 << 20);
}

/// Sets the free space of the only member, and has the member measure it.
fn set_measured(cluster: &Cluster, free: FreeSpace) {
    cluster.disks[&1].set_free(free);
    cluster.nodes[0].inner.space.measure().expect("measured");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_cancelled_write_keeps_its_space_until_it_is_applied() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    set_measured(&cluster, mib(137));
    let large = Put { value: vec![0; 1 << 20].into(), ..put("k") };
    // Raft runs on this thread, so it cannot apply the write before the next await.
    assert!(node.put_with(large, within(SOON)).now_or_never().is_none());
    let reserve = || node.inner.space.accept(Purpose::Add, 1 << 20).ok();
    assert!(reserve().is_none(), "there is space for only one such write");
    eventually("the space is released", reserve).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn copied_values_count_toward_snapshots_and_the_reserve() {
    let cluster = Cluster::start(1, |config| config.snapshot_log_bytes = 64 << 10).await;
    let node = &cluster.nodes[0];
    let large = Put { value: vec![0; 40 << 10].into(), ..put("k") };
    node.put_with(large, within(SOON)).await.expect("a write");
    let copy = EtcdOp::Put(EtcdPut { put: put("k"), keep_value: true, keep_lease: false });
    let txn = Operation::EtcdTxn(EtcdTxn::only(copy));
    node.transact_whole(txn.clone(), within(SOON), Ok).await.expect("a copy");
    eventually("a snapshot after 80 KiB of writes", || node.inner.snapshots.newest().ok().flatten()).await;

    set_measured(&cluster, mib(130));
    write(node).await.expect("control: a small write fits");
    let copied = node.transact_whole(txn, within(SOON), Ok).await.map(drop);
    assert!(is_refused_for(1)(&copied), "{copied:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn only_one_of_several_identical_compactions_uses_the_reserve() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    fill(node, 2).await;
    set_measured(&cluster, mib(40));
    let revision = node.inner.state.view().revision;
    let compactions = (0..3).map(|_| KvApi::compact(node, revision, within(SOON)));
    let answers = futures::future::join_all(compactions).await;
    assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn with_low_disk_space_a_member_can_be_replaced_or_removed_but_not_updated() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    write(node).await.expect("a write");
    set_measured(&cluster, mib(20));
    let member = NewMember { peer_addr: "127.0.0.1:1".into(), replaces: 1, ..NewMember::default() };
    let id = node.change_members(MemberChange::Add(member), false, within(SOON)).await.expect("added").id;
    eventually("the member is listed", || (node.members().len() == 2).then_some(())).await;
    let update = MemberChange::Update { id, peer_addr: "127.0.0.1:2".into(), client_addr: String::new() };
    let updated = node.change_members(update, false, within(SOON)).await.map(drop);
    assert!(is_refused_for(1)(&updated), "{updated:?}");
    set_measured(&cluster, mib(1));
    node.change_members(MemberChange::Remove(id), false, within(SOON)).await.expect("removed");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn starting_a_snapshot_resets_the_applied_bytes_counter() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    fill(node, 4).await;
    let counter =
        node.inner.raft.with_state_machine(|applier| Box::pin(std::future::ready(applier.applied_bytes())));
    let applied_bytes: Arc<AtomicU64> = counter.await.expect("Raft is running");
    assert!(applied_bytes.load(Ordering::Relaxed) >= 4 << 10);
    node.inner.capacity.open_snapshot(0).await.expect("a snapshot");
    assert!(applied_bytes.load(Ordering::Relaxed) < 1 << 10);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_older_history_is_discarded_before_the_disk_is_full() {
    let cluster = Cluster::start(1, |config| config.history_kept_min = Some(Duration::ZERO)).await;
    let node = &cluster.nodes[0];
    put_values(node, 20, 1 << 20).await;
    set_measured(&cluster, mib(200));
    let compacted = || Some(node.inner.state.view().compact_revision).filter(|revision| *revision > 1);
    assert_eq!(eventually("a compaction", compacted).await, 11);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_filling_disk_gets_a_snapshot_that_fits_only_because_of_a_compaction() {
    let cluster = Cluster::start(1, |config| {
        config.history_kept = Duration::ZERO;
        (config.snapshot_log_bytes, config.free_bytes_min) = (24 << 20, 8 << 20);
    })
    .await;
    let node = &cluster.nodes[0];
    set_measured(&cluster, mib(26));
    put_values(node, 26, 1 << 20).await;
    node.inner.writes.propose_compaction(node.inner.state.view().revision).await.expect("a compaction");
    eventually("a snapshot", || node.inner.snapshots.newest().expect("a directory")).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_history_is_discarded_before_the_followers_of_a_large_leader_are_full() {
    let cluster = Cluster::start(3, |config| {
        no_elections(config);
        config.history_kept_min = Some(Duration::ZERO);
    })
    .await;
    let (leader, followers) = cluster.roles().await;
    put_values(&leader, 20, 1 << 20).await;
    for follower in &followers {
        cluster.disks[&follower.id()].set_free(mib(200));
    }
    let compacted = || Some(leader.inner.state.view().compact_revision).filter(|revision| *revision > 1);
    assert_eq!(eventually("a compaction", compacted).await, 11);
    assert!(leader.inner.capacity.is_short_of_room(), "the leader removes the history at full speed");
    write(&leader).await.expect("the followers still have room");
}
