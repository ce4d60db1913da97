//! Compactions and defragmentations, and kills that interrupt them.

use std::time::Duration;

use quorate_check::history::{Action, Operation, nanos};
use quorate_client::pb::v1::StatusResponse;
use quorate_types::{NodeId, Revision};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::time::{Instant, sleep};

use super::{FaultInjector, Injected, PlannedFault};
use crate::torture::{monitor::Monitor, workload::options};

/// The number of revisions that a cautious compaction keeps.
const REVISIONS_KEPT: u64 = 500;

/// How far back a compaction looks for a delete.
const RECENT: Duration = Duration::from_secs(2);

/// The time between the trial and the work that is interrupted, in which the clients write more.
const WRITING_TIME: Duration = Duration::from_millis(300);

/// How long an interrupted member stays down.
const DOWN_TIME: Duration = Duration::from_millis(500);

impl FaultInjector {
    /// Compacts old revisions. The fault counts as effective if the leader had not compacted them yet.
    pub(super) async fn compact(&self, planned: &PlannedFault) -> Injected {
        let monitor = self.cluster.lock().await.monitor().clone();
        let (revision, landed) = self.compact_once(&monitor, planned.seed).await;
        Injected::new(format!("compaction at revision {revision}"), &[], landed)
    }

    pub(super) async fn kill_in_compaction(&self, planned: &PlannedFault, id: NodeId) -> Injected {
        let monitor = self.cluster.lock().await.monitor().clone();
        let compact = async || self.compact_once(&monitor, planned.seed).await.1;
        self.interrupt("a compaction", id, planned.seed, compact(), compact()).await
    }

    pub(super) async fn kill_in_defragmentation(&self, planned: &PlannedFault, id: NodeId) -> Injected {
        let monitor = self.cluster.lock().await.monitor().clone();
        let defragment = async || monitor.defragment(id).await.is_ok();
        self.interrupt("a defragmentation", id, planned.seed, defragment(), defragment()).await
    }

    /// Runs `trial` to learn how long such work takes. Then kills the member at a random moment of `work`, or just
    /// after it. Both return whether they have succeeded.
    async fn interrupt(
        &self,
        name: &str,
        id: NodeId,
        seed: u64,
        trial: impl Future<Output = bool>,
        work: impl Future<Output = bool>,
    ) -> Injected {
        let began = Instant::now();
        if !trial.await {
            return Injected::new(format!("member {id} was not killed, because {name} failed"), &[id], false);
        }
        let delay = began.elapsed().mul_f64(SmallRng::seed_from_u64(seed).random_range(0.0..1.2));
        sleep(WRITING_TIME).await;

        let kill = async {
            sleep(delay).await;
            self.kill(DOWN_TIME, &[id]).await
        };
        let (_, killed) = tokio::join!(work, kill);
        Injected { what: format!("member {id} killed {delay:.1?} after {name} began"), ..killed }
    }

    /// Compacts far behind the latest revision, at that revision, or at a delete, which leaves no key to carry its
    /// revision. Returns the revision, and whether anything was compacted.
    async fn compact_once(&self, monitor: &Monitor, seed: u64) -> (Revision, bool) {
        let status = leader_status(monitor).await.unwrap_or_default();
        let latest = status.header.map_or(self.recorder.acknowledged(), |header| header.revision);

        let chosen = match seed % 4 {
            0 => latest.checked_sub(REVISIONS_KEPT),
            1 => None,
            _ => self.recorder.since(self.recorder.now().saturating_sub(nanos(RECENT)), latest_delete),
        };

        let revision = chosen.filter(|chosen| *chosen > status.compact_revision).unwrap_or(latest);

        let compacted = monitor.compact(revision, options()).await;
        (revision, compacted.is_ok() && revision > status.compact_revision)
    }
}

async fn leader_status(monitor: &Monitor) -> Option<StatusResponse> {
    let (leader, _) = monitor.leader().await?;
    monitor.status(leader).await.ok()
}

fn latest_delete(operations: &[Operation]) -> Option<Revision> {
    let is_delete =
        |operation: &&Operation| matches!(operation.action, Action::Delete { existed: Some(true), .. });
    operations.iter().filter(is_delete).map(Operation::revision).max()
}
