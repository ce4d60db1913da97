//! The `catch-up` fault: one of etcd's followers misses so much of the log that it needs a snapshot.
//!
//! Quorate's members are started with a short log, so any partition does that to them.

use std::time::Duration;

use futures::{StreamExt, stream};
use quorate_types::{Delete, KeyRange, NodeId};
use tokio::time::{Instant, sleep};

use super::{FaultInjector, Injected};
use crate::torture::{
    cluster::proxy::{LinkFault, Network},
    etcd::EtcdClient,
};

/// etcd keeps the 5,000 entries before its last snapshot, and takes a snapshot every 1,000 entries in these runs.
const ENTRIES: usize = 6200;
const CONCURRENT_REQUESTS: usize = 128;

/// The time limits for filling the log, and for the snapshot's arrival.
const FILL_TIMEOUT: Duration = Duration::from_secs(20);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl FaultInjector {
    pub(super) async fn force_snapshot(&self, id: NodeId) -> Injected {
        let cluster = self.cluster.lock().await;
        let others: Vec<NodeId> = cluster.ids().into_iter().filter(|other| *other != id).collect();
        let endpoints: Vec<String> =
            others.iter().filter_map(|id| Some(cluster.addrs(*id).ok()?.0)).collect();
        let links = Network::between(&[id], &others);
        let log_offset = cluster.log_bytes(id);
        let cut = cluster.network().inject(links.clone(), LinkFault::Cut);
        drop(cluster);

        if let Ok(client) = EtcdClient::new(&endpoints, None, 0) {
            self.heal.run_until_cancelled(tokio::time::timeout(FILL_TIMEOUT, fill_log(&client))).await;
        }

        // The reset discards the entries that the cut has held up.
        let cluster = self.cluster.lock().await;
        cluster.network().reset(links);
        cluster.network().end(cut);
        drop(cluster);

        let landed = self.wait_for_snapshot(id, log_offset).await;
        Injected::new(format!("member {id} is isolated until it needs a snapshot"), &[id], landed)
    }

    async fn wait_for_snapshot(&self, id: NodeId, log_offset: u64) -> bool {
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        loop {
            if self.cluster.lock().await.log_since(id, log_offset).contains("applying snapshot") {
                return true;
            }

            if Instant::now() >= deadline || self.heal.is_cancelled() {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Appends entries that change nothing, and so stay out of the history.
async fn fill_log(client: &EtcdClient) {
    let delete = &Delete { keys: KeyRange::key("catch-up/missing"), prev_kv: false };
    let append = |_| async move {
        while client.delete(delete).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    };
    stream::iter(0..ENTRIES).for_each_concurrent(CONCURRENT_REQUESTS, append).await;
}
