//! Simulates replicas that all have the setting `peers`, and checks that they remain one cluster.
//!
//! `replica` runs one of them under a supervisor. `operator` starts, wipes, pauses, partitions, adds and removes them in
//! any order, and must never have to help them. In some runs it also makes `mistakes`, and then helps only as their
//! messages tell it to. The replicas' ids are unknown in advance, so they do not use the `world` of the other simulations.

mod mistakes;
mod operator;
mod replica;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate::{ClusterId, Node, NodeId};
use tokio::time::sleep;

use self::{operator::Operator, replica::Replica};
use crate::{
    run::{Ending, Report, Setup, drive, network},
    world::{Trace, fresh_dir, ms, now, set_keepalive, swap_names},
};

/// The number of hosts, which is more than the number of voters.
const HOSTS: usize = 7;
const VOTERS_MAX: usize = 5;

/// How long the cluster may take to return to full strength after the last fault.
const RECOVERY: Duration = Duration::from_secs(40);

/// How long the survivors of a lost majority are watched.
const AFTERMATH: Duration = Duration::from_secs(8);

/// How long replicas with one list may take to agree on one cluster once they reach each other, and how long that is
/// then watched.
const VERDICT: Duration = Duration::from_secs(6);
const VERDICT_WATCHED: Duration = Duration::from_secs(2);

/// The replicas, and what they have been seen to do.
struct Fleet {
    trace: Trace,
    dir: PathBuf,
    facts: Mutex<Facts>,
}

#[derive(Default)]
struct Facts {
    replicas: [Replica; HOSTS],
    /// The hosts that should run. A replica keeps its own list until the operator updates it.
    wanted: BTreeSet<usize>,
    /// The cluster that must survive: the one that has served first, or the one that was recovered from it.
    cluster: Option<ClusterId>,
    /// The clusters that the operator has created by mistake, or has replaced.
    strays: BTreeSet<ClusterId>,
    /// The members that have lost their disks after they had run Raft.
    forgetful: BTreeSet<(ClusterId, NodeId)>,
    /// The keys that each cluster has acknowledged, and when it last did.
    acknowledged: BTreeMap<ClusterId, (Vec<String>, Duration)>,
    /// When the last fault ended, and all replicas got the same list.
    healed: Option<Duration>,
    is_majority_lost: bool,
    /// Whether the operator has ever swapped two volumes.
    has_swapped: bool,
    coverage: BTreeMap<String, u64>,
}

impl Facts {
    /// Returns the running replicas whose logs end in a joint consensus.
    fn changing_voters(&self) -> Vec<String> {
        let is_joint =
            |host: &usize| self.replicas[*host].node().is_some_and(|node| node.is_in_joint_consensus());
        (0..HOSTS).filter(is_joint).map(name).collect()
    }
}

impl Fleet {
    fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cover(&self, event: &str) {
        *self.facts().coverage.entry(event.to_owned()).or_default() += 1;
    }

    /// Checks that a member which serves belongs to the only cluster, unless the operator has created its cluster.
    /// Returns whether it belongs to the cluster that must survive.
    fn saw_serving(&self, host: usize, node: &Node) -> bool {
        let (cluster, mut facts) = (node.header("").cluster_id, self.facts());
        if std::mem::take(&mut facts.replicas[host].runs_alone) {
            facts.strays.insert(cluster);
        }
        let is_stray = facts.strays.contains(&cluster);
        if !is_stray && *facts.cluster.get_or_insert(cluster) != cluster {
            self.trace.violation(format!("two clusters: member {} serves a second one", node.id()));
        }
        !is_stray
    }

    /// Checks that only the right cluster has acknowledged writes since `since`.
    fn check_one_serves(&self, since: Duration) {
        let facts = self.facts();
        let mut serving = facts.acknowledged.iter().filter(|(_, (_, at))| *at >= since);
        if let Some((stray, _)) = serving.find(|(cluster, _)| Some(**cluster) != facts.cluster) {
            self.trace
                .violation(format!("two clusters: {stray} serves although its replicas reach the others"));
        }
    }

    /// Returns a member if every wanted replica is a ready member, as many as possible vote, and there are no others.
    fn at_full_strength(&self) -> Result<Node, String> {
        let facts = self.facts();
        let mut last = Err("no replica is wanted".to_owned());
        for host in &facts.wanted {
            let node = facts.replicas[*host].ready_node().ok_or_else(|| {
                let changing = facts.changing_voters();
                format!("{} is not ready; replicas in joint consensus: {changing:?}", name(*host))
            })?;
            if Some(node.header("").cluster_id) != facts.cluster {
                return Err(format!("{} belongs to another cluster", name(*host)));
            }
            let members = node.members();
            let voters = members.iter().filter(|member| member.voter).count();
            if (members.len(), voters) != (facts.wanted.len(), facts.wanted.len().min(VOTERS_MAX)) {
                return Err(format!(
                    "{} replicas are wanted, but the members are {members:?}",
                    facts.wanted.len()
                ));
            }
            last = Ok(node);
        }
        last
    }
}

fn name(host: usize) -> String {
    format!("n{}", host + 1)
}

fn address(host: usize) -> String {
    format!("{}:7501", name(host))
}

pub fn simulate(setup: &Setup) -> Report {
    swap_names(None);
    set_keepalive(None);
    let fleet = Fleet { trace: Trace::new(setup.lines), dir: fresh_dir(setup.seed), facts: Mutex::default() };
    let fleet = Arc::new(fleet);
    let healed = Duration::from_secs(setup.seconds);
    let mut sim = network(setup.seed, ms(4));
    let mut operator = Operator::new(&mut sim, fleet.clone(), setup.seed, healed);
    sim.client("judge", judge(fleet.clone(), healed));
    let ended = drive(&mut sim, |sim| {
        operator.tick(sim);
        if fleet.trace.violations().is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let simulated = sim.elapsed();
    if let Ending::Failed(why) = ended {
        fleet.trace.violation(why);
        // Dropping the runtime after a panic would panic again.
        std::mem::forget(sim);
    } else {
        drop(sim);
    }
    let Facts { coverage, .. } = std::mem::take(&mut *fleet.facts());
    let _ = std::fs::remove_dir_all(&fleet.dir);
    let trace = &fleet.trace;
    let (hash, events, violations, lines) = (trace.hash(), trace.events(), trace.violations(), trace.lines());
    Report { hash, events, wire: (0, 0), violations, lines, coverage, simulated }
}

/// Waits for the end of the faults, and checks that the cluster recovers with every acknowledged write.
async fn judge(fleet: Arc<Fleet>, healed: Duration) -> turmoil::Result {
    sleep(healed + ms(100)).await;
    let healed = loop {
        let ended = fleet.facts().healed;
        match ended {
            Some(at) => break at,
            None => sleep(ms(100)).await,
        }
    };
    if fleet.facts().is_majority_lost {
        sleep(AFTERMATH).await;
        return Ok(());
    }
    if !fleet.facts().strays.is_empty() {
        sleep((healed + VERDICT + VERDICT_WATCHED).saturating_sub(now())).await;
        fleet.check_one_serves(healed + VERDICT);
    }
    loop {
        let missing = match fleet.at_full_strength() {
            Ok(node) => replica::missing_writes(&fleet, &node).await,
            Err(why) => Err(why),
        };
        match missing {
            Ok(missing) if missing.is_empty() => fleet.cover("full strength"),
            Ok(missing) => fleet.trace.violation(format!("lost writes: {missing:?}")),
            Err(why) if now() > healed + RECOVERY => fleet.trace.violation(format!("not healed: {why}")),
            Err(_) => {
                sleep(ms(200)).await;
                continue;
            }
        }
        return Ok(());
    }
}
