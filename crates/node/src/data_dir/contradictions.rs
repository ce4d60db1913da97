//! Refuses to serve data whose cluster is not the one that the settings or the peers describe.
//!
//! The settings `members` and `join` have no effect once a member has data, and they become outdated as the
//! membership changes. An outdated setting names ids and addresses that the cluster once had, and is accepted.
//! A setting that names others suggests that the data directory is left over from another cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
};

use futures::future::join_all;
use quorate_client::env::Env;
use quorate_config::{Config, discover};
use quorate_raft::members::Members;
use quorate_raft::{log_store::LogStore, peer_clients::PeerClients, types::StoredMembership};
use quorate_telemetry::warn;
use quorate_types::{ClusterId, Error, NodeId, mutant::Mutant};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{bootstrap::identify, identity::Identity};
use crate::base::Base;
use crate::data_dir::bootstrap::Bootstrap;
use crate::leader::Leadership;

/// A member calls its peers after this many heartbeat intervals without a leader, and then at that interval.
const CALL_HEARTBEATS: u32 = 2;

const REMEDY: &str = "To join the other cluster, start with an empty data directory. To keep this data, correct \
                      the setting (docs/runbook.md, \"Data of another cluster\")";

/// Stops a running member once the calls of its peers show that its data belongs to another cluster.
pub struct ClusterGuard {
    pub base: Arc<Base>,
    pub leadership: Arc<Leadership>,
    pub members: Arc<Members>,
    pub peer_clients: Arc<PeerClients>,
    pub bootstrap: Arc<Bootstrap>,
}

/// What a member's data says about its cluster.
pub struct Stored {
    identity: Identity,
    /// The current members and their peer addresses.
    members: BTreeMap<NodeId, String>,
    /// The highest id that the cluster has ever assigned.
    highest_id: NodeId,
    /// The ids of the founding members, or none if they are not known.
    pub founders: BTreeSet<NodeId>,
}

/// An entry of `members`, `join` or `peers`.
struct Listed {
    setting: &'static str,
    /// The member's id, or 0 in `join` and `peers`.
    id: NodeId,
    addr: String,
}

impl Stored {
    /// `membership` is the newest one in the log, and `highest_id` is the highest id in the applied ones.
    pub fn new(
        identity: Identity,
        membership: &StoredMembership,
        highest_id: NodeId,
        log: &LogStore,
    ) -> Stored {
        let members: BTreeMap<_, _> =
            membership.nodes().map(|(id, peer)| (*id, peer.peer_addr.clone())).collect();
        let highest_id = members.keys().copied().fold(highest_id, NodeId::max);
        // Older versions did not record the founders, and the first entry of the log may be purged.
        let has_never_changed = highest_id == 1 || membership.log_id().is_some_and(|at| at.index == 0);
        let founders = match identity.founders.is_empty() {
            true if has_never_changed => members.keys().copied().collect(),
            true => log.founders().unwrap_or_default(),
            false => identity.founders.clone(),
        };
        Stored { identity, members, highest_id, founders }
    }

    /// Checks the settings against the data. Only entries that the data does not explain cause calls. Returns
    /// the listed addresses that are now known to belong to this cluster.
    pub async fn check(&self, config: &Config, env: &Env) -> Result<Vec<String>, Error> {
        // A member that has received no entries knows nothing that the settings could contradict.
        if !self.members.contains_key(&config.id) || Mutant::MemberListIgnored.is_on() {
            return Ok(Vec::new());
        }
        let (explained, unexplained): (Vec<_>, Vec<_>) =
            listed(config).partition(|entry| self.explains(entry));
        let answers = join_all(unexplained.iter().map(|entry| clusters_at(entry, config, env))).await;
        let mut confirmed: Vec<_> = explained.into_iter().map(|entry| entry.addr).collect();
        for (entry, clusters) in unexplained.into_iter().zip(answers) {
            if clusters.contains(&self.identity.cluster_id) {
                confirmed.push(entry.addr);
            } else if let Some(why) = self.contradiction(&entry, clusters.first()) {
                return Err(Error::Invalid(format!(
                    "data directory {} belongs to cluster {}, with members {:?}, but {why}. {REMEDY}",
                    config.data_dir.display(),
                    self.identity.cluster_id,
                    self.members.keys().collect::<Vec<_>>()
                )));
            } else if entry.setting != "peers" {
                let Listed { setting, addr, .. } = entry;
                warn!(setting, addr, "no member of this cluster is known at a configured address");
            }
        }
        Ok(confirmed)
    }

    /// Whether the cluster has had both the id and the address of an entry.
    fn explains(&self, entry: &Listed) -> bool {
        let is_current = self.members.values().any(|addr| *addr == entry.addr);
        (is_current || self.identity.addresses.contains(&entry.addr))
            && (entry.id == 0 || self.has_had(entry.id))
    }

    /// Whether an id may have belonged to a member. The ids of joining members follow those of the founders.
    fn has_had(&self, id: NodeId) -> bool {
        let may_have_joined = self.founders.last().is_none_or(|last| id > *last) && id <= self.highest_id;
        may_have_joined || self.founders.contains(&id)
    }

    /// Says why an unexplained entry contradicts the data, if it does. `other` is the cluster that answers at
    /// its address.
    fn contradiction(&self, entry: &Listed, other: Option<&ClusterId>) -> Option<String> {
        let Listed { setting, id, addr } = entry;
        let was_always_alone = self.founders.iter().eq([&self.highest_id]);
        match other {
            Some(other) => {
                Some(format!("`{setting}` names {addr}, where a member of cluster {other} answers"))
            }
            None if *id != 0 && !self.has_had(*id) => {
                Some(format!("`members` names member {id}, which this cluster has never had"))
            }
            None if *setting == "join" && was_always_alone => {
                Some(format!("`join` names {addr}, and this cluster has never had a second member"))
            }
            None => None,
        }
    }
}

/// Returns the entries of `members` and `join` that name other members.
fn listed(config: &Config) -> impl Iterator<Item = Listed> {
    let own = config.advertised().peer;
    let members = config.members.iter().filter(|(id, _)| **id != config.id);
    let members = members.map(|(id, addr)| Listed { setting: "members", id: *id, addr: addr.peer.clone() });
    let join = config.join.iter().filter(move |addr| **addr != own);
    let setting = if config.peers.is_empty() { "join" } else { "peers" };
    members.chain(join.map(move |addr| Listed { setting, id: 0, addr: addr.clone() }))
}

/// Returns the running clusters whose members answer for an entry. A name in `join` can stand for several
/// addresses.
async fn clusters_at(entry: &Listed, config: &Config, env: &Env) -> Vec<ClusterId> {
    let addresses = discover(std::slice::from_ref(&entry.addr)).await.unwrap_or_default();
    let answers = addresses.iter().map(|addr| async move {
        let peers = PeerClients::anonymous(env.net(), config.peer_dial.clone());
        identify(&peers, entry.id, addr).await
    });
    let members = join_all(answers).await.into_iter().flatten();
    members.filter(|member| member.initialized).map(|member| member.cluster_id).collect()
}

/// Calls all peers while this member has no leader.
///
/// A founder that has lost its data learns from these calls that its cluster exists (`wiped`). The answers
/// also show if another cluster has taken the place of this one, for example after a restore. The member then
/// stops, unless it has been ready since it started: in that case the other cluster is the intruder.
pub async fn call_peers(guard: Arc<ClusterGuard>) -> Infallible {
    let (interval, mut was_ready) = (guard.base.config.heartbeat * CALL_HEARTBEATS, false);
    loop {
        let (next_round, tick) = (Instant::now() + interval, guard.base.next_tick(interval));
        was_ready |= guard.base.lifecycle.is_ready();
        if guard.leadership.leader_contact_age().is_some_and(|age| age <= interval) {
            guard.leadership.peers.pulse.next().await;
            continue;
        }
        let clusters = guard.clusters_of_peers(next_round).await;
        if let Some(successor) = guard.replacing_cluster(&clusters).filter(|_| !was_ready) {
            guard.base.lifecycle.fail(&format!(
                "data directory {} belongs to cluster {}, but most of its voters now belong to cluster \
                     {successor}. To join that cluster, start with an empty data directory (docs/runbook.md, \
                     \"Data of another cluster\")",
                guard.bootstrap.dir.path().display(),
                guard.base.cluster_id
            ));
        }
        sleep_until(tick).await;
    }
}

impl ClusterGuard {
    /// Returns the cluster of each peer that answers by `deadline` and has started Raft.
    async fn clusters_of_peers(&self, deadline: Instant) -> BTreeMap<NodeId, ClusterId> {
        let others = self.leadership.peer_addrs().into_iter().filter(|(id, _)| *id != self.base.config.id);
        let answers = others.map(|(id, addr)| async move {
            let member = timeout_at(deadline, identify(&self.peer_clients, id, &addr)).await.ok()??;
            member.initialized.then_some((id, member.cluster_id))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Returns the other cluster to which a majority of this cluster's voters belongs, if there is one.
    fn replacing_cluster(&self, clusters: &BTreeMap<NodeId, ClusterId>) -> Option<ClusterId> {
        let voters: Vec<_> = self.leadership.membership().voter_ids().map(|id| clusters.get(&id)).collect();
        let has_majority = |other: &&ClusterId| {
            voters.iter().filter(|cluster| **cluster == Some(*other)).count() * 2 > voters.len()
        };
        clusters.values().filter(|other| **other != self.base.cluster_id).find(has_majority).copied()
    }
}
