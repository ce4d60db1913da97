//! The `cut-off` fault: running clients lose all members, so that a holder cannot renew its lock.

use std::time::Duration;

use quorate_types::NodeId;

use super::{FaultInjector, Injected};
use crate::torture::cluster::proxy::{CLIENTS, LinkFault, Network};

/// One member returns this much earlier. A rival can then take the lock of a holder that does not know that member.
const HEAD_START: Duration = Duration::from_secs(2);

impl FaultInjector {
    pub(super) async fn cut_off_clients(&self, duration: Duration, first_back: NodeId) -> Injected {
        let cluster = self.cluster.lock().await;
        let members = cluster.ids();
        let others: Vec<NodeId> = members.iter().copied().filter(|id| *id != first_back).collect();
        let links = Network::between(&members, &[CLIENTS]);
        let before = cluster.network().traffic(&links).held;
        let short = cluster.network().inject(Network::between(&[first_back], &[CLIENTS]), LinkFault::Cut);
        let long = cluster.network().inject(Network::between(&others, &[CLIENTS]), LinkFault::Cut);
        drop(cluster);

        let head_start = HEAD_START.min(duration / 2);
        self.wait(duration - head_start).await;
        self.cluster.lock().await.network().end(short);
        self.wait(head_start).await;

        let cluster = self.cluster.lock().await;
        let landed = cluster.network().traffic(&links).held > before;
        cluster.network().end(long);
        Injected::new(format!("clients reach no member, and then only member {first_back}"), &members, landed)
    }
}
