//! Injects attacks by hostile clients.

use std::time::Duration;

use quorate_types::NodeId;
use tokio::time::sleep;

use super::{FaultInjector, Injected, PlannedFault};
use crate::torture::hostile::{self, BLOBS, SILENT_CONNECTIONS};

/// Number and size of the values that hostile clients read.
const BLOB_COUNT: usize = 4;
const BLOB_BYTES: usize = 900_000;

/// How often to count the connections of the attacked member.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl FaultInjector {
    /// Attacks a member with hostile clients for the duration of the fault. The fault counts as effective if
    /// the member's client connection count reaches half of [`SILENT_CONNECTIONS`].
    pub(super) async fn attack(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let id = nodes[0];
        let cluster = self.cluster.lock().await;
        let monitor = cluster.monitor().clone();
        let addrs = cluster.addrs(id);
        drop(cluster);
        let Ok((client_addr, peer_addr)) = addrs else {
            return Injected::new(format!("there is no member {id} to attack"), nodes, false);
        };

        for number in 0..BLOB_COUNT {
            // A failed put only makes the attack weaker.
            let _ = monitor.client().put(format!("{BLOBS}{number}"), vec![0; BLOB_BYTES]).await;
        }

        let mut connections_max = 0;
        let observing = async {
            loop {
                let open = monitor.status(id).await.map_or(0, |status| status.client_connections);
                connections_max = open.max(connections_max);
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            never = hostile::attack(&client_addr, &peer_addr) => match never {},
            () = observing => {}
            () = self.wait(planned.duration) => {}
        }

        let landed = connections_max >= SILENT_CONNECTIONS as u64 / 2;

        // The peaks are read now, because a later restart would reset them.
        let cluster = self.cluster.lock().await;
        for id in cluster.ids() {
            self.recorder.memory(cluster.peak_mib(id));
        }

        Injected::new(format!("hostile clients attack member {id}"), nodes, landed)
    }
}
