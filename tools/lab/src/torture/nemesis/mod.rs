//! Injects faults into a cluster of real processes. A plan, random or scripted, decides which
//! faults happen when. Faults may overlap, except for drills. A fault that cannot begin on time waits, and so do those
//! after it.
//!
//! Each fault records whether it *landed*, which means that it had a visible effect: the process
//! died or stopped, traffic was blocked, or the disk was full. A run whose faults have no effect
//! proves nothing.

mod answers;
mod bandwidth;
mod catch_up;
mod cut_off;
mod drill;
mod hostile;
mod impact;
mod kind;
mod machine;
mod maintenance;
mod members;
mod network;
mod opening;
mod plan;
mod power;
mod processes;
mod servers;
mod sickness;
mod wipe;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

pub use self::{
    impact::{SLOW, disturbed_requests},
    kind::Nemesis,
    plan::{Menu, Plan, PlannedFault, Script, outlasting},
    processes::names,
    servers::{PARTITION_TIME_MAX, Timing, Turns, can_overlap},
};
use self::{
    plan::{RECOVERY_TIME, Target},
    servers::Flip,
};
use super::{
    TortureError,
    cluster::{Cluster, Hosts, REPLACEABLE, proxy::CLIENTS},
    recorder::Recorder,
};
use quorate_check::history::{Fault, FaultKind, Nanos};
use quorate_types::NodeId;

/// How long the clients' traffic is measured, to find the member that they use most.
const TRAFFIC_SAMPLE: Duration = Duration::from_millis(100);

/// A fault that has to wait tries again after this time.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster shared between tasks.
pub type SharedCluster = Arc<tokio::sync::Mutex<Cluster>>;

/// Executes a plan of faults on a cluster.
#[derive(Clone)]
pub struct FaultInjector {
    cluster: SharedCluster,
    recorder: Arc<Recorder>,
    /// Cancelled when all faults must end.
    heal: CancellationToken,
    affected: Arc<Mutex<Affected>>,
    nodes: u64,
    /// The test hosts, if the members are the user's servers.
    hosts: Option<Arc<Hosts>>,
}

/// The members that are affected by current faults.
#[derive(Default)]
struct Affected {
    /// The disabled members, each with the fault that disabled it.
    disabled: BTreeMap<NodeId, Nemesis>,
    /// Members with a skewed clock. They may be disabled too.
    skewed: BTreeSet<NodeId>,
    /// Whether hostile clients are attacking a member. Only one member is attacked at a time.
    attacked: bool,
    /// The sum of all jumps of each member's clock.
    jumped: BTreeMap<NodeId, Duration>,
    /// The server that the current fault may cause to exit.
    may_exit: Option<NodeId>,
    /// The servers whose exit has been reported.
    exited: BTreeSet<NodeId>,
    /// The damage that may still be in each server's files.
    flips: BTreeMap<NodeId, Vec<Flip>>,
    /// The id of the member that has taken the place of the wiped one.
    successor: Option<NodeId>,
    /// Why a fault could not be undone. The store is not to blame for what follows.
    failure: Option<String>,
}

/// An injected fault that has ended.
struct Injected {
    /// What happened, for the report.
    what: String,
    nodes: Vec<NodeId>,
    landed: bool,
    /// The assumption that this fault deliberately violated, if any.
    breaks: Option<String>,
}

impl Injected {
    fn new(what: String, nodes: &[NodeId], landed: bool) -> Injected {
        Injected { what, nodes: nodes.to_vec(), landed, breaks: None }
    }
}

impl FaultInjector {
    pub async fn new(
        cluster: SharedCluster,
        recorder: Arc<Recorder>,
        heal: CancellationToken,
        nodes: u64,
    ) -> FaultInjector {
        let hosts = cluster.lock().await.hosts();
        FaultInjector { cluster, recorder, heal, affected: Arc::default(), nodes, hosts }
    }

    /// Takes faults from the plan and injects them, each at its time. Those that cannot begin by `last_start` stay in
    /// the plan. Returns when all injected faults have ended.
    async fn inject_until(&self, plan: &mut Plan, last_start: Duration) {
        let mut faults = JoinSet::new();
        while let Some((planned, nodes)) = self.next_fault(plan, last_start).await {
            if let Some(recovery) = planned.recovery {
                self.inject(planned, nodes).await;
                plan.postpone(self.recorder.elapsed() + recovery);
            } else {
                let injector = self.clone();
                faults.spawn(async move { injector.inject(planned, nodes).await });
            }
        }

        while let Some(ended) = faults.join_next().await {
            if let Err(error) = ended {
                self.recorder.warn(format!("fault injection failed: {error}"));
            }
        }
    }

    /// Waits until the plan's first fault is due and has a target. Returns it with the members that it has reserved.
    async fn next_fault(&self, plan: &mut Plan, last_start: Duration) -> Option<(PlannedFault, Vec<NodeId>)> {
        let mut has_waited = false;
        loop {
            let planned = plan.faults.front().filter(|planned| planned.start <= last_start)?;
            self.heal
                .run_until_cancelled(sleep(planned.start.saturating_sub(self.recorder.elapsed())))
                .await?;

            let delay = match self.reserve(planned).await {
                Some(nodes) if !has_waited => return Some((plan.faults.pop_front()?, nodes)),
                // The obstacle has only just ended. Its aftermath needs time to show, and may change the leader.
                Some(nodes) => {
                    self.release(planned.acts_as(), &nodes);
                    has_waited = false;
                    RECOVERY_TIME
                }
                None => {
                    has_waited = true;
                    RETRY_INTERVAL
                }
            };
            plan.postpone(self.recorder.elapsed() + delay);
        }
    }

    /// Injects a fault into these members, waits for it to end, and records it.
    async fn inject(&self, planned: PlannedFault, nodes: Vec<NodeId>) {
        let from = self.recorder.now();
        let injected = self.carry_out(&planned, &nodes).await;
        self.record(planned.nemesis, planned.acts_as().fault_kind(), from, injected);
    }

    /// Injects a fault into these members, waits for it to end, and releases them.
    async fn carry_out(&self, planned: &PlannedFault, nodes: &[NodeId]) -> Injected {
        let injected = match planned.nemesis {
            Nemesis::Kill | Nemesis::KillAll => self.kill(planned.duration, nodes).await,
            Nemesis::Restart | Nemesis::RollingRestart => self.restart(nodes).await,
            Nemesis::Pause => self.pause(planned, nodes).await,
            Nemesis::Clock | Nemesis::ClockBeyond => self.skew_clock(planned, nodes).await,
            Nemesis::DiskFull => self.fill_disk(planned, nodes).await,
            Nemesis::Corrupt if self.hosts.is_some() => self.corrupt_server(planned, nodes[0]).await,
            Nemesis::Corrupt => self.corrupt(planned, nodes).await,
            Nemesis::Compact => self.compact(planned).await,
            Nemesis::Hostile => self.attack(planned, nodes).await,
            Nemesis::Members => self.change_members(planned).await,
            Nemesis::LostAnswer => self.lose_answers(planned.duration).await,
            Nemesis::PowerCut => self.cut_power(planned.duration, nodes).await,
            Nemesis::CompactKill => self.kill_in_compaction(planned, nodes[0]).await,
            Nemesis::DefragKill => self.kill_in_defragmentation(planned, nodes[0]).await,
            Nemesis::CatchUp => self.force_snapshot(nodes[0]).await,
            Nemesis::CutOff => self.cut_off_clients(planned.duration, nodes[0]).await,
            Nemesis::Partition
            | Nemesis::Partial
            | Nemesis::OneWay
            | Nemesis::Slow
            | Nemesis::Drop
            | Nemesis::Reset
            | Nemesis::Client => self.disturb_network(planned, nodes).await,
            Nemesis::Bandwidth | Nemesis::Wipe | Nemesis::DiskHang | Nemesis::DiskSlow | Nemesis::Starve => {
                unreachable!("no plan contains a drill")
            }
        };

        self.release(planned.acts_as(), nodes);
        injected
    }

    /// Records a fault that has just ended.
    fn record(&self, nemesis: Nemesis, kind: FaultKind, from: Nanos, injected: Injected) {
        let Injected { mut what, mut nodes, landed, breaks } = injected;

        // Faults address members by their place, but answers name them by their id.
        let successor = self.affected.lock().successor.filter(|_| nemesis != Nemesis::Wipe);
        if let (Some(id), Some(place)) = (successor, nodes.iter_mut().find(|place| **place == REPLACEABLE)) {
            *place = id;
            what += &format!(" (member {REPLACEABLE} is now member {id})");
        }

        let to = Some(self.recorder.now());
        self.recorder.fault(nemesis.recorded_name(), Fault { kind, what, nodes, from, to, landed, breaks });
    }

    /// Returns the member that a target stands for at this moment.
    async fn aim(&self, target: Target) -> Option<NodeId> {
        if let Target::Member(id) = target {
            return Some(id);
        }
        if target != Target::Busiest {
            let monitor = self.cluster.lock().await.monitor().clone();
            return target.resolve(monitor.leader().await.map(|(leader, _)| leader), self.nodes);
        }

        let before = self.client_traffic().await;
        sleep(TRAFFIC_SAMPLE).await;
        let after = self.client_traffic().await;
        after.into_iter().max_by_key(|(id, chunks)| chunks - before[id]).map(|(id, _)| id)
    }

    /// Returns how much the clients have sent to each member.
    async fn client_traffic(&self) -> BTreeMap<NodeId, u64> {
        let cluster = self.cluster.lock().await;
        cluster.ids().into_iter().map(|id| (id, cluster.network().chunks((CLIENTS, id)))).collect()
    }

    /// Chooses the members that a fault affects, and marks them as affected until
    /// [`FaultInjector::release`]. Returns `None` if the fault must not happen now.
    async fn reserve(&self, planned: &PlannedFault) -> Option<Vec<NodeId>> {
        let nemesis = planned.acts_as();
        let target = self.aim(planned.target).await;

        // A member that keeps its power could give the others back what they have lost.
        let all = match planned.nemesis {
            Nemesis::PowerCut => self.cluster.lock().await.ids(),
            _ => (1..=self.nodes).collect(),
        };

        // The checks and the marks share one lock, so that two faults cannot take the same member.
        let mut affected = self.affected.lock();
        if nemesis.disables_all_members() {
            if !affected.disabled.is_empty() {
                return None;
            }
            affected.disabled.extend(all.iter().map(|id| (*id, nemesis)));
            return Some(all);
        }

        let target = target?;
        if nemesis.skews_a_clock() && affected.skewed.contains(&target) {
            return None;
        }

        if nemesis.disables_a_member() {
            // A sole member may be disabled too.
            let minority = ((self.nodes as usize - 1) / 2).max(1);
            if affected.disabled.len() >= minority || affected.disabled.contains_key(&target) {
                return None;
            }
            affected.disabled.insert(target, nemesis);
        }

        if nemesis.skews_a_clock() {
            affected.skewed.insert(target);
        }

        if nemesis == Nemesis::Hostile {
            if affected.attacked {
                return None;
            }
            affected.attacked = true;
        }
        Some(vec![target])
    }

    fn release(&self, nemesis: Nemesis, nodes: &[NodeId]) {
        let mut affected = self.affected.lock();
        if nemesis.disables_a_member() || nemesis.disables_all_members() {
            affected.disabled.retain(|id, _| !nodes.contains(id));
        }
        if nemesis.skews_a_clock() {
            affected.skewed.retain(|id| !nodes.contains(id));
        }
        if nemesis == Nemesis::Hostile {
            affected.attacked = false;
        }
    }

    /// Reports members that exit on their own, until the task is cancelled. A member may exit
    /// because its disk is full or its files are damaged, so those exits are not reported.
    pub async fn report_crashes(&self) {
        loop {
            let crashed = self.cluster.lock().await.take_crashed();
            for (id, status) in crashed {
                let cause = self.affected.lock().disabled.get(&id).copied();
                if self.hosts.is_some() {
                    self.handle_exit(id, &status).await;
                } else if !matches!(cause, Some(Nemesis::DiskFull | Nemesis::Corrupt)) {
                    self.recorder
                        .crash(format!("member {id} exited on its own ({status}): see node-{id}/log"));
                }
            }

            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Heals the network, resumes paused members and restarts stopped ones. No fault may be active.
    pub async fn heal_all(&self) {
        let nodes = {
            let cluster = self.cluster.lock().await;
            // A partition of test hosts always ends with its fault.
            if self.hosts.is_none() {
                cluster.network().heal();
            }
            for id in cluster.ids() {
                cluster.resume(id);
            }
            cluster.ids()
        };
        self.start(&nodes).await;

        // What a server that never came back has lost cannot be seen.
        for why in self.cluster.lock().await.deaf_servers() {
            self.recorder.void(why);
        }
    }

    /// Fails if a fault could not be undone.
    pub fn check_undone(&self) -> Result<(), TortureError> {
        self.affected.lock().failure.clone().map_or(Ok(()), |why| Err(TortureError::Broken(why)))
    }

    /// Waits for the duration of a fault, or until all faults must end.
    async fn wait(&self, duration: Duration) {
        self.heal.run_until_cancelled(sleep(duration)).await;
    }
}
