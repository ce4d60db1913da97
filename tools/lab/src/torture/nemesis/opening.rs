//! The faults with which a random plan opens: the leader is isolated, paused and killed, all members lose power, and
//! answers are lost.
//!
//! A short run draws only a few of the many kinds of faults. Without a partition, it would show no difference
//! between the consistency levels. The opening waits for conditions instead of times, so that a busy machine shows
//! the same.

use std::{collections::HashMap, time::Duration};

use quorate_check::history::{Action, FaultKind, Nanos, Operation};
use quorate_types::{Level, NodeId};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    FaultInjector, Injected, Menu, Nemesis, PlannedFault,
    plan::{QUIET_TIME, RECOVERY_TIME},
    processes::names,
};
use crate::torture::cluster::proxy::{LinkFault, Network};

pub(super) const OPENING: [Nemesis; 5] =
    [Nemesis::Partition, Nemesis::Pause, Nemesis::Kill, Nemesis::PowerCut, Nemesis::LostAnswer];

/// The leader is isolated for at least this long, and then until the stale reads are seen.
const ISOLATION_MIN: Duration = Duration::from_secs(3);
/// The time limit for one isolation, and for the wait for a leader.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// An isolation can miss, for example if the leader changes just before it. It is then repeated while the run lasts.
const ISOLATIONS_MAX: usize = 3;
/// A pause of this length outlasts an election, and the shorter leases of services.
pub(super) const PAUSE_TIME: Duration = Duration::from_millis(3500);
const KILL_TIME: Duration = Duration::from_millis(1500);
const LOSS_TIME: Duration = Duration::from_millis(1500);
const POWER_CUT_TIME: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl FaultInjector {
    /// Injects the faults of the opening that are on the `menu`, even if the run's time is over. `weak_levels` are
    /// the levels at which the isolated leader should be seen to serve stale reads.
    pub async fn open(&self, menu: &Menu, weak_levels: &[Level]) {
        let chosen = OPENING.map(|kind| menu.kinds.contains(&kind));
        if !chosen.contains(&true) {
            return;
        }
        let [isolates, pauses, kills, cuts_power, loses_answers] = chosen;
        let all = self.cluster.lock().await.ids();

        sleep(QUIET_TIME.saturating_sub(self.recorder.elapsed())).await;
        if isolates {
            self.show_stale_reads(weak_levels).await;
        }
        if pauses {
            // A pause that the end of the run cuts short would show nothing.
            let unhurried = FaultInjector { heal: CancellationToken::new(), ..self.clone() };
            let leader = self.wait_for_leader().await;
            unhurried.inject(PlannedFault::new(Nemesis::Pause, PAUSE_TIME), vec![leader]).await;
            self.wait(RECOVERY_TIME).await;
        }
        if kills {
            let leader = self.wait_for_leader().await;
            self.inject(PlannedFault::new(Nemesis::Kill, KILL_TIME), vec![leader]).await;
        }
        if cuts_power {
            let cut = PlannedFault { hits_all: true, ..PlannedFault::new(Nemesis::PowerCut, POWER_CUT_TIME) };
            self.inject(cut, all.clone()).await;
        }
        if loses_answers && !self.heal.is_cancelled() {
            self.inject(PlannedFault::new(Nemesis::LostAnswer, LOSS_TIME), all).await;
        }
        self.wait(RECOVERY_TIME).await;
    }

    async fn show_stale_reads(&self, levels: &[Level]) {
        let mut unseen = levels.to_vec();
        for _ in 0..ISOLATIONS_MAX {
            self.isolate_leader(&mut unseen).await;
            sleep(RECOVERY_TIME).await;
            if unseen.is_empty() || self.heal.is_cancelled() {
                break;
            }
        }

        for level in unseen {
            self.recorder
                .warn(format!("no stale `{}` read was seen while the leader was isolated", level.name()));
        }
    }

    /// Isolates the leader once, and removes the levels that served a stale read from `unseen`.
    async fn isolate_leader(&self, unseen: &mut Vec<Level>) {
        let leader = self.wait_for_leader().await;
        let cluster = self.cluster.lock().await;
        let others: Vec<NodeId> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
        let links = Network::between(&[leader], &others);
        let before = cluster.network().traffic(&links);
        let cut = cluster.network().inject(links.clone(), LinkFault::Cut);
        drop(cluster);

        let began = Instant::now();
        let from = self.recorder.now();
        sleep(ISOLATION_MIN).await;
        loop {
            let stale = self.recorder.since(from, |operations| stale_levels(operations, from));
            unseen.retain(|level| !stale.contains(level));
            if unseen.is_empty() || began.elapsed() >= WAIT_MAX {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }

        let cluster = self.cluster.lock().await;
        let landed = cluster.network().traffic(&links).held > before.held;
        cluster.network().end(cut);
        let what = format!("{} | {}", names(&[leader]), names(&others));
        self.record(Nemesis::Partition, FaultKind::Partition, from, Injected::new(what, &[leader], landed));
    }

    /// Returns the leader, or member 1 if none is found in time.
    async fn wait_for_leader(&self) -> NodeId {
        let monitor = self.cluster.lock().await.monitor().clone();

        let began = Instant::now();
        while began.elapsed() < WAIT_MAX {
            if let Some((leader, _)) = monitor.leader().await {
                return leader;
            }
            sleep(POLL_INTERVAL).await;
        }
        1
    }
}

/// Returns the level of each read that missed the first write of its key after `from`. The operations are in the order
/// of their answers.
fn stale_levels(operations: &[Operation], from: Nanos) -> Vec<Level> {
    let mut writes = HashMap::new();
    let mut levels = Vec::new();

    for operation in operations.iter().filter(|operation| operation.is_ok() && operation.call >= from) {
        let is_missed =
            |write: &&Operation| write.ret < operation.call && write.revision() > operation.revision();

        match &operation.action {
            Action::Write { key, .. } => {
                writes.entry(key).or_insert(operation);
            }
            Action::Read { key, .. } if writes.get(key).is_some_and(is_missed) => {
                levels.extend(operation.level)
            }
            _ => {}
        }
    }
    levels
}
