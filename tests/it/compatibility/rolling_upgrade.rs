//! Upgrades a cluster from the last release member by member, rolls it back, and upgrades it again. No
//! request may fail, and all members must end with the same state.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate::{CallOptions, Client, ClientBuilder, Grant, KeyRange, LeaseApi, NodeId};
use quorate_raft::format::LOG_FORMAT;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::release::last_binary;
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
    load::{SteadyLoad, put_many},
};

/// More keys than one log entry deletes, so that a lease ends in several steps.
const LEASE_KEYS: usize = 10_200;

fn connect(cluster: &Cluster) -> Client {
    ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap()
}

fn log_format(cluster: &Cluster) -> u64 {
    cluster.cli(&["status", "-o", "json"]).expect(0).json()[0]["log_format"].as_u64().unwrap()
}

/// Clients that take turns holding a lock, and count in a key that only the holder may write.
struct LockLoad {
    turns: Arc<AtomicU64>,
    stop: CancellationToken,
    clients: JoinSet<()>,
}

impl LockLoad {
    fn start(cluster: &Cluster) -> LockLoad {
        let (turns, holders) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicUsize::new(0)));
        let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
        for _ in 0..2 {
            let (client, turns, holders, stop) =
                (connect(cluster), turns.clone(), holders.clone(), stop.clone());
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    let lock = client.lock("turns").ttl(SOON).await.expect("the lock");
                    assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "two clients hold the lock");
                    client.put("turn", "v").guarded(&lock).await.expect("a guarded write");
                    turns.fetch_add(1, Ordering::SeqCst);
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    holders.fetch_sub(1, Ordering::SeqCst);
                    lock.release().await.expect("a release");
                }
            });
        }
        LockLoad { turns, stop, clients }
    }

    /// Stops the clients, and checks that each of their writes was applied once.
    async fn verify(self, client: &Client) {
        self.stop.cancel();
        self.clients.join_all().await;
        let turns = self.turns.load(Ordering::SeqCst);
        println!("{turns} turns with the lock");
        assert_eq!(client.get("turn").await.unwrap().kv.unwrap().version, turns);
    }
}

/// Revokes a large lease, and waits until its keys are gone.
async fn revoke_a_large_lease(client: &Client) {
    let grant = Grant { id: 0, ttl: Duration::from_secs(3600), session: false };
    let lease = client.grant(grant, CallOptions::default()).await.unwrap().result.id;
    put_many(client, "leased/", LEASE_KEYS, lease).await;
    client.revoke(lease, CallOptions::default()).await.unwrap();
    wait_until_no_key_is_leased(client).await;
}

/// Lets a large lease expire, and waits until its keys are gone.
async fn abandon_a_large_lease(client: &Client) {
    let grant = Grant { id: 0, ttl: Duration::from_secs(5), session: false };
    let lease = client.grant(grant, CallOptions::default()).await.unwrap().result.id;
    let keep_alive = async {
        loop {
            client.keep_alive(lease, CallOptions::default()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = put_many(client, "leased/", LEASE_KEYS, lease) => {}
        () = keep_alive => {}
    }
    wait_until_no_key_is_leased(client).await;
}

async fn wait_until_no_key_is_leased(client: &Client) {
    eventually("the keys of the lease are deleted", SOON, async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let left = client.range(KeyRange::prefix("leased/")).limit(1).await.unwrap().result.count;
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    })
    .await;
}

/// Checks that all members have the same keys at the revision of a write. A member that applied other
/// rules would be at another revision for the same log entry.
async fn assert_members_agree(cluster: &Cluster, client: &Client) {
    let written = client.put("compared", "v").await.unwrap().header.revision;
    let mut hashes = Vec::new();
    for id in cluster.ids() {
        let node = cluster.node(id).within(SOON);
        let read = node.get("compared", quorate::Level::Linearizable).await.unwrap();
        assert_eq!(read.result.kvs[0].mod_revision, written, "member {id}");
        hashes.push(node.hash(written).await.unwrap());
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the last release: make upgrade-test"]
async fn no_request_fails_during_a_rolling_upgrade_and_rollback() {
    upgrade_and_roll_back(Cluster::prepare(Spec::stable_leader()).await, Cluster::launch_program).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a build of the last release: make upgrade-test"]
async fn no_request_fails_during_a_rolling_upgrade_of_replicas_with_peers() {
    let cluster = Cluster::prepare(Spec::stable_leader()).await.with_sorted_addresses();
    upgrade_and_roll_back(cluster, Cluster::launch_replica).await;
}

/// `launch` starts a member of the prepared cluster with a binary.
async fn upgrade_and_roll_back(mut cluster: Cluster, launch: fn(&mut Cluster, NodeId, &Path)) {
    let (old, new) = (last_binary(), cli::binary());
    cluster.ids().into_iter().for_each(|id| launch(&mut cluster, id, &old));
    cluster.wait_all_ready().await;
    let (client, writes, locks) = (connect(&cluster), SteadyLoad::start(&cluster), LockLoad::start(&cluster));
    let has_older_format = log_format(&cluster) < u64::from(LOG_FORMAT);
    for program in [&new, &old, &new] {
        for id in cluster.ids() {
            writes.wait_for_progress().await;
            assert_eq!(cluster.stop(id), Some(0), "member {id}");
            launch(&mut cluster, id, program);
            cluster.wait_ready(id).await;
            assert_eq!(cluster.node(id).status().await.unwrap().id, id, "the member has another id");
            // The versions are mixed until the last member is replaced. Both get to lead in each direction.
            if id < 3 {
                cluster
                    .cli(&["transfer-leader", if id == 1 { "1" } else { "3" }, "--timeout", "30s"])
                    .expect(0);
                // Whichever version leads or is asked, a new log format cannot be turned on yet.
                for asked in [1, 3] {
                    cluster.cli_at(asked, &["upgrade"]).expect(if has_older_format { 3 } else { 0 });
                }
                revoke_a_large_lease(&client).await;
                abandon_a_large_lease(&client).await;
            }
            assert_members_agree(&cluster, &client).await;
        }
    }
    cluster.cli(&["upgrade"]).expect(0);
    revoke_a_large_lease(&client).await;
    assert_members_agree(&cluster, &client).await;
    locks.verify(&client).await;
    writes.verify(&cluster).await;
    assert_eq!(log_format(&cluster), u64::from(LOG_FORMAT));
}
