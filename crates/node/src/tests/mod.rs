//! Tests of small in-process clusters, with access to member internals. Most cover failure handling.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::api::KvApi;
use quorate_common::env::Env;
use quorate_config::MemberAddr;
use quorate_platform::ports;
use quorate_raft::{
    peer_clients::ReadIndexStream, service::ReadIndexHandler, types::Peer, wire::ReadIndexRequest,
};
use quorate_store::{
    log::{Kind, OpenError, Owner, RaftLog},
    state::Operation,
    storage::Generations,
};
use quorate_types::{Consistency, Delete, KeyRange, Level, Put, Range, Scan};
use tempfile::TempDir;
use tracing_subscriber::filter::LevelFilter;

mod auth;
mod backup;
mod copies;
mod disk;
mod estimates;
mod identity;
#[path = "../../../../tests/it/support/idle_time.rs"]
mod idle_time;
mod index;
mod leased_txn;
mod liveness;
mod log_format;
mod short_runs;

use super::{read::index::Proof, *};
use crate::peers::NodeHandler;

/// A timeout for operations that should be fast. It is generous to allow for loaded machines.
const SOON: Duration = Duration::from_secs(30);

struct Cluster {
    nodes: Vec<Node>,
    /// The disk of each member, by id.
    disks: BTreeMap<NodeId, Arc<TestDisk>>,
    dir: TempDir,
}

/// Real storage, on a disk whose free space the test controls.
struct TestDisk(Mutex<FreeSpace>);

impl TestDisk {
    fn set_free(&self, free: FreeSpace) {
        *self.0.lock() = free;
    }
}

impl Stores for TestDisk {
    fn log(&self, config: &Config, dir: &Path, owner: Owner) -> Result<Arc<dyn RaftLog>, OpenError> {
        Disks.log(config, dir, owner)
    }

    fn generations(&self, config: &Config, dir: &Path) -> Arc<dyn Generations> {
        Disks.generations(config, dir)
    }

    fn free_space(&self, _: &Path) -> io::Result<FreeSpace> {
        Ok(*self.0.lock())
    }
}

/// Settings with which calls, shutdowns and the leader survive a stall of seconds.
fn patient() -> Config {
    Config {
        default_timeout: SOON,
        shutdown_timeout: SOON,
        election_timeout_min: Duration::from_secs(2),
        election_timeout_max: Duration::from_secs(4),
        ..Config::default()
    }
}

fn short_timeouts(config: &mut Config) {
    config.heartbeat = Duration::from_millis(50);
    config.election_timeout_min = Duration::from_millis(200);
    config.election_timeout_max = Duration::from_millis(400);
}

/// Makes the leader change only by a handover, however long the machine stalls.
fn no_elections(config: &mut Config) {
    config.election_timeout_min = Duration::from_hours(1);
    config.election_timeout_max = Duration::from_hours(2);
}

impl Cluster {
    /// Starts `count` members, and waits until they are ready.
    async fn start(count: u64, change: impl Fn(&mut Config)) -> Cluster {
        Cluster::start_in(Env::real(), count, change).await
    }

    /// Starts three members on [`idle_time`], with logs in memory, for a test in which only a fault may use up a timeout.
    async fn on_idle_time(timeouts: fn(&mut Config)) -> Cluster {
        Cluster::start_in(idle_time::start(), 3, |config| {
            config.log_store = Kind::Memory;
            timeouts(config);
        })
        .await
    }

    async fn start_in(env: Env, count: u64, change: impl Fn(&mut Config)) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let addr = |id| (id, MemberAddr { peer: ports::free_addr().expect("a port"), client: String::new() });
        let members: BTreeMap<_, _> = (1..=count).map(addr).collect();
        let config = |id: &NodeId| {
            let data_dir = dir.path().join(id.to_string());
            let mut config = Config { id: *id, data_dir, members: members.clone(), ..patient() };
            change(&mut config);
            config
        };
        let disk = |id: &NodeId| (*id, Arc::new(TestDisk(Mutex::new(FreeSpace::UNLIMITED))));
        let disks: BTreeMap<_, _> = members.keys().map(disk).collect();
        let start = |(id, disk): (_, &Arc<TestDisk>)| {
            Node::start_on(disk.clone(), env.clone(), config(id), Default::default())
        };
        let nodes = futures::future::try_join_all(disks.iter().map(start)).await.expect("a new cluster");
        // The founder's first campaign can come before its peers run, and its next only after an election timeout.
        nodes[0].campaign_without_pre_vote().await;
        let cluster = Cluster { nodes, disks, dir };
        for node in &cluster.nodes {
            ready(node).await;
        }
        cluster
    }

    /// Restarts the last member with a changed configuration.
    async fn restart(&mut self, change: impl Fn(&mut Config)) {
        let node = self.nodes.pop().expect("a member");
        node.shutdown().await.expect("a graceful shutdown");
        let mut config = node.config().clone();
        change(&mut config);
        drop(node);
        self.nodes.push(start_ready(self.disks[&config.id].clone(), config).await);
    }

    /// The leader, and the other members.
    async fn roles(&self) -> (Node, Vec<Node>) {
        let leader =
            eventually("a leader", || self.nodes.iter().find(|node| node.inner.leadership.leads()).cloned());
        let leader = leader.await;
        let others = self.nodes.iter().filter(|node| node.id() != leader.id()).cloned().collect();
        (leader, others)
    }
}

async fn start_ready(stores: Arc<dyn Stores>, config: Config) -> Node {
    when_ready(Node::start_on(stores, Env::real(), config, Default::default())).await
}

async fn when_ready(starting: impl Future<Output = Result<Node, StartError>>) -> Node {
    let started = tokio::time::timeout(SOON, starting).await.expect("the member starts in time");
    let node = started.expect("the member starts");
    ready(&node).await;
    node
}

async fn ready(node: &Node) {
    let mut ready = node.readiness();
    let ready = tokio::time::timeout(SOON, ready.wait_for(|ready| *ready)).await;
    ready.unwrap_or_else(|_| panic!("member {} is not ready after {SOON:?}", node.id())).expect("running");
}

/// Polls until `poll` returns a value.
async fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let until = tokio::time::Instant::now() + SOON;
    while tokio::time::Instant::now() < until {
        if let Some(found) = poll() {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out after {SOON:?} waiting for: {what}")
}

/// Stops a member without a handover.
async fn stop_silently(node: &Node) {
    node.inner.raft.shutdown().await.expect("raft stops");
    node.inner.base.lifecycle.stop();
}

fn put(key: &'static str) -> Put {
    Put { key: key.into(), value: "v".into(), ..Put::default() }
}

fn get(key: &'static str) -> Range {
    Range::new(KeyRange::key(key))
}

fn within(timeout: Duration) -> CallOptions {
    CallOptions { timeout: Some(timeout), ..CallOptions::default() }
}

/// Log lines that a test has captured.
#[derive(Clone, Default)]
struct Captured(Arc<Mutex<Vec<u8>>>);

impl Captured {
    /// Captures what this thread logs until the guard is dropped.
    fn start(&self) -> tracing::subscriber::DefaultGuard {
        // With only one subscriber in the process, tracing disables any event that another thread reaches first.
        let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
        let captured = self.clone();
        let format = tracing_subscriber::fmt().with_max_level(LevelFilter::DEBUG).with_ansi(false);
        tracing::subscriber::set_default(format.with_writer(move || captured.clone()).finish())
    }

    /// The number of lines that contain `part`.
    fn count(&self, part: &str) -> usize {
        let bytes = self.0.lock();
        String::from_utf8_lossy(&bytes).lines().filter(|line| line.contains(part)).count()
    }
}

impl io::Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn without_a_leader_a_call_retries_once_per_heartbeat() {
    let cluster = Cluster::on_idle_time(short_timeouts).await;
    let (leader, others) = cluster.roles().await;
    // The survivor is not notified, so it still follows the old leader.
    for stopped in [&leader, &others[0]] {
        stop_silently(stopped).await;
    }
    let survivor = &others[1];
    let config = survivor.config();
    let search = (config.election_timeout_max * 3).max(Duration::from_secs(3));
    let attempts_max = search.div_duration_f64(config.heartbeat) as usize + 5;

    let captured = Captured::default();
    let capturing = captured.start();
    let level = Consistency::from(Level::Lease);
    let read = survivor.range_with(get("k"), level, within(SOON)).await.expect_err("there is no leader");
    let by_read = captured.count("waiting for a leader");
    // By now the old connection is closed. A write that was sent on it would not be retried.
    // An embedded write continues until its deadline.
    let written = survivor.put_with(put("k"), within(search)).await.expect_err("there is no leader");
    let by_write = captured.count("waiting for a leader") - by_read;
    drop(capturing);

    for attempts in [by_write, by_read] {
        let expected = 3..=attempts_max;
        assert!(expected.contains(&attempts), "{attempts} attempts, not {expected:?}: {written}, {read}");
    }
    drop(cluster.dir);
}

/// Creates a peer that accepts connections but never answers. It lasts until the listener is dropped.
async fn silent_peer() -> (tokio::net::TcpListener, Peer) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let peer_addr = listener.local_addr().expect("a bound port").to_string();
    (listener, Peer { peer_addr, ..Peer::default() })
}

#[tokio::test]
async fn a_request_to_a_silent_leader_ends_when_the_leader_changes() {
    let (_listener, silent) = silent_peer().await;
    let cluster = Cluster::on_idle_time(no_elections).await;
    let (leader, others) = cluster.roles().await;
    let (reader, successor) = (&others[0], &others[1]);
    // The reader still receives the leader's heartbeats, but no answer to its own request.
    reader.inner.members.use_announced(leader.id(), silent.peer_addr.clone());
    let mut stream = ReadIndexStream::default();
    let mut asking =
        Box::pin(reader.inner.reads.ask_leader(leader.id(), silent, Proof::Quorum, "", &mut stream));
    let early = tokio::time::timeout(Duration::from_millis(300), &mut asking).await;
    early.expect_err("control: there is no answer");

    leader.inner.raft.trigger().transfer_leader(successor.id()).await.expect("Raft is running");
    let known = eventually("the reader knows the new leader", || {
        reader.inner.leadership.leader_id().filter(|id| *id == successor.id())
    });
    known.await;
    let ended = tokio::time::timeout(SOON, asking).await;
    assert_eq!(ended.expect("an answer before the election timeout"), Err(Error::NoLeader));
}

#[tokio::test]
async fn a_request_to_a_silent_leader_times_out() {
    let (_listener, silent) = silent_peer().await;
    let cluster = Cluster::on_idle_time(short_timeouts).await;
    let (leader, others) = cluster.roles().await;
    let mut stream = ReadIndexStream::default();
    others[0].inner.members.use_announced(leader.id(), silent.peer_addr.clone());
    let asked = others[0].inner.reads.ask_leader(leader.id(), silent, Proof::Quorum, "", &mut stream).await;
    assert_eq!(asked, Err(Error::NoLeader), "the caller must look for another leader");
    drop(cluster.dir);
}

#[tokio::test]
async fn a_leader_that_fails_gives_up_leadership() {
    let cluster = Cluster::on_idle_time(short_timeouts).await;
    let (leader, others) = cluster.roles().await;
    leader.inner.base.lifecycle.fail("a test");
    assert_eq!(leader.failed().await, "a test");
    let refused = leader.put_with(put("k"), within(SOON)).await;
    refused.expect_err("a failed member rejects requests");

    let elected = eventually("another leader", || {
        others.iter().find(|node| node.inner.leadership.leads()).map(Node::id)
    });
    assert_ne!(elected.await, leader.id());
    for node in &others {
        node.put_with(put("k"), within(SOON)).await.expect("the other members accept writes");
    }
    tokio::time::timeout(SOON, leader.shutdown()).await.expect("in time").expect("a graceful shutdown");
    drop(cluster.dir);
}

/// Occupies all of the runtime's blocking threads until it is dropped. Meanwhile, time passes only between the
/// polls of tasks, so a stalled machine cannot end a [`SHORT`] deadline before the request has begun to wait.
struct BlockedThreads {
    clock: tokio::task::JoinHandle<()>,
    release: Arc<AtomicBool>,
}

const BLOCKING_THREADS: usize = 4;

/// Runs a test on a runtime with [`BLOCKING_THREADS`] blocking threads.
fn with_few_threads(test: impl Future<Output = ()>) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.event_interval(1).max_blocking_threads(BLOCKING_THREADS).enable_all();
    runtime.build().expect("a runtime").block_on(test);
}

impl BlockedThreads {
    async fn new() -> BlockedThreads {
        let (release, occupied) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        for _ in 0..BLOCKING_THREADS {
            let (release, occupied) = (release.clone(), occupied.clone());
            tokio::task::spawn_blocking(move || {
                occupied.fetch_add(1, Ordering::SeqCst);
                while !release.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(5));
                }
            });
        }
        let all = || (occupied.load(Ordering::SeqCst) == BLOCKING_THREADS).then_some(());
        eventually("all threads are occupied", all).await;
        tokio::time::pause();
        let clock = tokio::spawn(async {
            const TICK: Duration = Duration::from_millis(1);
            loop {
                std::thread::sleep(TICK);
                tokio::time::advance(TICK).await;
            }
        });
        BlockedThreads { clock, release }
    }
}

impl Drop for BlockedThreads {
    fn drop(&mut self) {
        self.clock.abort();
        tokio::time::resume();
        self.release.store(true, Ordering::SeqCst);
    }
}

async fn read_all(node: &Node, timeout: Duration) -> Result<(), Error> {
    let all = Range::new(KeyRange::all());
    node.range_with(all, Consistency::from(Level::Eventual), within(timeout)).await.map(|_| ())
}

const SHORT: Duration = Duration::from_millis(50);

/// Stores so many keys that a write to all of them is checked on a blocking thread.
async fn store_many_keys(node: &Node) {
    for key in (0..200).map(|number| format!("k{number}")) {
        node.put_with(Put { key: key.into(), ..put("k") }, within(SOON)).await.expect("a write");
    }
}

#[test]
fn an_abandoned_read_keeps_its_permit_until_its_work_ends() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |config| config.limits.inflight_reads_max = 2).await;
        let node = &cluster.nodes[0];
        let blocked = BlockedThreads::new().await;
        let late = read_all(node, SHORT).await;
        assert!(matches!(late, Err(Error::Deadline { .. })), "{late:?}");
        let scan = Scan { keys: KeyRange::all(), revision: 0, keys_only: false };
        let late = node.scan(scan, Consistency::from(Level::Eventual), within(SHORT)).await.map(|_| ());
        assert!(matches!(late, Err(Error::Deadline { .. })), "{late:?}");

        let third = read_all(node, SHORT).await;
        assert!(matches!(third, Err(Error::Overloaded { limit: 2, .. })), "{third:?}");
        let hash = node.state_hash(0).await.map(|_| ());
        assert!(matches!(hash, Err(Error::Overloaded { limit: 2, .. })), "{hash:?}");
        drop(blocked);
        let idle = || node.inner.admission.is_idle().then_some(());
        eventually("the work finishes and releases its permits", idle).await;
        read_all(node, SOON).await.expect("a read");
    });
}

#[test]
fn an_abandoned_range_write_keeps_its_permit_until_its_check_ends() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        store_many_keys(node).await;
        let blocked = BlockedThreads::new().await;
        let delete = Delete { keys: KeyRange::all(), prev_kv: false };
        let deleting = node.delete_with(delete, within(SOON));
        tokio::time::timeout(SHORT, deleting).await.expect_err("no thread is free");
        let [_, writes] = node.load();
        assert_eq!(writes.in_progress, 1);
        drop(blocked);
        let idle = || node.inner.admission.is_idle().then_some(());
        eventually("the check finishes and releases its permit", idle).await;
    });
}

#[test]
fn a_write_to_a_range_of_few_keys_needs_no_blocking_thread() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        node.put_with(put("k"), within(SOON)).await.expect("a write");
        let _blocked = BlockedThreads::new().await;
        let delete = Delete { keys: KeyRange::all(), prev_kv: false };
        assert_eq!(node.delete_with(delete, within(SOON)).await.expect("a write").result.deleted, 1);
    });
}

#[test]
fn a_range_write_that_expires_during_its_check_is_not_proposed() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        store_many_keys(node).await;
        let blocked = BlockedThreads::new().await;
        let delete = Delete { keys: KeyRange::all(), prev_kv: false };
        let (deleted, ()) = tokio::join!(node.delete_with(delete, within(SHORT)), async {
            tokio::time::sleep(2 * SHORT).await;
            drop(blocked);
        });
        let error = deleted.expect_err("the deadline has passed");
        assert!(matches!(error, Error::Deadline { .. }) && !error.maybe_committed(), "{error:?}");
    });
}

#[test]
fn large_reads_are_limited_and_do_not_block_small_ones() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        let blocked = BlockedThreads::new().await;
        let reads = futures::future::join_all((0..50).map(|_| read_all(node, SHORT))).await;
        let waiting = reads.iter().filter(|read| format!("{read:?}").contains("other large reads")).count();
        assert_eq!(waiting, 50 - 2, "{reads:?}");
        let single = node.range_with(get("k"), Consistency::from(Level::Eventual), within(SOON)).await;
        single.expect("a single-key read does not wait for large reads");
        drop(blocked);
        read_all(node, SOON).await.expect("a read");
    });
}

#[test]
fn a_slow_read_of_one_key_does_not_queue_behind_ranges() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        let uncached = Put { value: vec![0; 600 << 10].into(), ..put("k") };
        node.put_with(uncached, within(SOON)).await.expect("a write");
        eventually("the read is slow", || (!node.inner.state.is_cheap(&get("k"))).then_some(())).await;
        let _blocked = BlockedThreads::new().await;
        futures::future::join_all((0..2).map(|_| read_all(node, SHORT))).await;
        let read = node.range_with(get("k"), Consistency::from(Level::Eventual), within(SHORT)).await;
        assert!(!format!("{read:?}").contains("other large reads"), "{read:?}");
    });
}

#[tokio::test]
async fn a_write_waits_for_a_turn_only_if_it_reads_an_uncached_value() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    let uncached = Put { value: vec![0; 600 << 10].into(), ..put("k") };
    node.put_with(uncached, within(SOON)).await.expect("a write");
    eventually("the read is slow", || (!node.inner.state.is_cheap(&get("k"))).then_some(())).await;
    let call = node.begin(within(SOON));
    let turns = futures::future::try_join_all((0..8).map(|_| node.inner.admission.slow_write(&call)));
    let _turns = turns.await.expect("all turns of this origin");

    let swap = |key| Put { prev_kv: true, ..put(key) };
    let short = node.begin(within(SHORT));
    let slow = node
        .inner
        .writes
        .propose_internal(Operation::Put(swap("k")).into(), &short)
        .await
        .map_err(Error::from);
    assert!(format!("{slow:?}").contains("other slow writes"), "{slow:?}");
    node.put_with(swap("new"), within(SOON)).await.expect("the key does not exist");
    node.put_with(swap("new"), within(SOON)).await.expect("the value is cached");
    node.put_with(put("k"), within(SOON)).await.expect("the value is not read");
}

#[test]
fn abandoned_hashes_do_not_block_range_reads() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |_| ()).await;
        let node = &cluster.nodes[0];
        let blocked = BlockedThreads::new().await;
        for _ in 0..2 {
            tokio::time::timeout(SHORT, node.state_hash(0)).await.expect_err("no thread is free");
        }
        let read = read_all(node, SHORT).await;
        assert!(!format!("{read:?}").contains("other large reads"), "{read:?}");
        drop(blocked);
        node.state_hash(0).await.expect("a hash");
    });
}

#[test]
fn a_shutdown_does_not_wait_forever_for_the_disk() {
    with_few_threads(async {
        let cluster = Cluster::start(1, |config| config.shutdown_timeout = Duration::from_millis(100)).await;
        let _blocked = BlockedThreads::new().await;
        let stopped = tokio::time::timeout(SOON, cluster.nodes[0].shutdown()).await.expect("in time");
        assert!(matches!(stopped, Err(Error::Stopped(_))), "{stopped:?}");
    });
}

/// Writes `kib` values of 1 KiB.
async fn fill(node: &Node, kib: usize) {
    put_values(node, kib, 1 << 10).await;
}

/// Writes `count` values of `bytes` each to the same key.
async fn put_values(node: &Node, count: usize, bytes: usize) {
    for _ in 0..count {
        let put = Put { key: "k".into(), value: vec![0; bytes].into(), ..Put::default() };
        node.put_with(put, within(SOON)).await.expect("a write");
    }
}

async fn snapshot_index(node: &Node) -> u64 {
    node.status().await.snapshot_index
}

#[tokio::test]
async fn bytes_written_before_a_restart_count_toward_the_next_snapshot() {
    let mut cluster = Cluster::start(1, |config| config.snapshot_log_bytes = 64 << 10).await;
    fill(&cluster.nodes[0], 40).await;
    cluster.restart(|_| ()).await;
    assert_eq!(snapshot_index(&cluster.nodes[0]).await, 0, "40 KiB is below the threshold");
    fill(&cluster.nodes[0], 40).await;
    let node = &cluster.nodes[0];
    let taken = || node.inner.snapshots.newest().expect("a directory");
    eventually("a snapshot after 80 KiB of writes", taken).await;
}

#[tokio::test]
async fn a_snapshot_waits_for_disk_space_and_warns_once() {
    let mut cluster = Cluster::start(1, |_| ()).await;
    fill(&cluster.nodes[0], 40).await;
    let captured = Captured::default();
    let capturing = captured.start();
    // Leave enough space to start, but not enough for the reserve plus a snapshot.
    cluster.disks[&1].set_free(FreeSpace { bytes: 10 << 20, ..FreeSpace::UNLIMITED });
    cluster.restart(|config| config.snapshot_log_bytes = 16 << 10).await;
    eventually("a warning", || (captured.count("no space for a snapshot") > 0).then_some(())).await;
    // Wait long enough for another check to run.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(captured.count("no space for a snapshot"), 1, "the warning is not repeated");
    assert_eq!(snapshot_index(&cluster.nodes[0]).await, 0);
    drop(capturing);

    cluster.disks[&1].set_free(FreeSpace::UNLIMITED);
    let node = &cluster.nodes[0];
    eventually("control: a snapshot, once there is space", || node.inner.snapshots.newest().ok().flatten())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_no_longer_than_the_shortest_promise() {
    // Based on its own timeouts alone, member 1 would assume a lease of more than an hour once it leads.
    let cluster = Cluster::start(3, |config| match config.id {
        1 => no_elections(config),
        _ => config.election_timeout_max = Duration::from_secs(3),
    })
    .await;
    let (first, _) = cluster.roles().await;
    let (leader, others) = (&cluster.nodes[0], &cluster.nodes[1..]);
    if first.id() != leader.id() {
        first.inner.raft.trigger().transfer_leader(leader.id()).await.expect("Raft is running");
    }
    eventually("member 1 is the leader", || leader.inner.leadership.leads().then_some(())).await;
    let by_lease = || leader.range_with(get("k"), Consistency::from(Level::Lease), within(SOON));
    // On a busy machine, the followers' short promises lapse now and then.
    let first_answer = async {
        loop {
            match by_lease().await {
                Err(Error::LeaseExpired) => tokio::time::sleep(Duration::from_millis(10)).await,
                answer => break answer.expect("a read"),
            }
        }
    };
    let served = tokio::time::timeout(SOON, first_answer).await;
    let served = served.expect("control: the lease holds while the followers respond");
    assert_eq!(served.evidence.level_served, Level::Lease);

    for stopped in others {
        stop_silently(stopped).await;
    }
    tokio::time::sleep(others[0].config().promise()).await;
    // By now, the others could have elected a new leader.
    assert!(leader.inner.leadership.leads(), "control: it still believes that it is the leader");
    let refused = by_lease().await.map(|answer| answer.evidence);
    assert!(matches!(refused, Err(Error::LeaseExpired)), "{refused:?}");
    drop(cluster.dir);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_and_keeps_running() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    let refused = others[0].transfer_leadership().await;
    assert!(matches!(refused, Err(Error::NotLeader { .. })), "{refused:?}");
    let next = leader.transfer_leadership().await.expect("another member takes over");
    assert_ne!(next, leader.id());
    fill(&leader, 1).await;
    drop(cluster.dir);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_completes_a_quorum_needs_no_heartbeats() {
    let cluster = Cluster::start(3, no_elections).await;
    let (leader, others) = cluster.roles().await;
    let written = leader.put_with(put("k"), within(SOON)).await.expect("a write").write.log_index;
    // From here on, heartbeats go unanswered and no other leader can be elected.
    for stopped in &others {
        stop_silently(stopped).await;
    }
    let (node, term, follower) = (&leader.inner, leader.inner.leadership.term(), others[0].id());
    let handler = NodeHandler(Arc::downgrade(node));
    let ask = async |from, voted_term, wait| {
        let request = ReadIndexRequest { voted_term, ..ReadIndexRequest::default() };
        let confirming = handler.confirm_read_index(from, request);
        tokio::time::timeout(wait, confirming).await.ok().and_then(Result::ok)
    };
    let confirmed = ask(follower, term, SOON).await.expect("leadership is confirmed immediately");
    assert!(
        confirmed.term == term && confirmed.index >= written,
        "got {confirmed}, expected at least entry {written} in term {term}"
    );
    for (from, voted_term) in [(follower, 0), (follower, term + 1), (leader.id(), term), (99, term)] {
        assert_eq!(ask(from, voted_term, 4 * SHORT).await, None, "{from} in term {voted_term}");
    }
    drop(cluster.dir);
}

#[tokio::test]
async fn old_history_is_compacted_automatically() {
    let cluster = Cluster::start(1, |config| config.history_kept = Duration::from_secs(1)).await;
    let node = &cluster.nodes[0];
    fill(node, 3).await;
    let newest = node.inner.state.view().revision;
    let compacted = || (node.inner.state.view().compact_revision == newest).then_some(());
    eventually("the history is compacted", compacted).await;
    let read = node.range_with(get("k"), Consistency::from(Level::Linearizable), within(SOON)).await;
    assert_eq!(read.expect("a read").result.count, 1);
}

#[test]
fn automatic_compaction_is_on_by_default() {
    for config in [Config::default(), Config::standalone("data")] {
        assert_eq!(config.history_kept, Duration::from_secs(3600));
    }
}
