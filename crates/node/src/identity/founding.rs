//! Founds a new cluster (docs/adr/0036-identity.md).
//!
//! The founder, which is the member with the lowest id, asks all other founding members who they are. When the decision
//! allows it, the founder chooses a cluster id, sends it to every member (`Found`), and starts Raft. Each member writes
//! the id to disk before it answers. A member without an identity takes no part in Raft: it may be a voter whose disk was
//! wiped, and that has forgotten votes and entries which the others rely on.

use std::{collections::BTreeMap, time::Duration};

use quorate_common::env::Env;
use quorate_config::Config;
use quorate_identity::{Directory, Step};
use quorate_raft::{format::LOG_FORMAT, peer_clients::PeerClient, types::Peer};
use quorate_telemetry::{info, warn};
use quorate_types::{ClusterId, Error, NodeId};
use tokio::time::{sleep, timeout};

use super::{
    OwnIdentity,
    calls::{Calls, Via, observe},
    waiting::{Activity, Waiting},
};
use crate::{
    data_dir::{
        identity::Identity,
        settings::{founding_members, is_founder},
    },
    start_error::StartError,
};

/// The delay between attempts to reach the other members.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How many heartbeat intervals a founder listens for calls from a cluster that it has forgotten. A member without a
/// leader calls at least every fourth.
const LISTEN_HEARTBEATS: u32 = 7;

/// The cluster that a member starts Raft in.
pub struct Founded {
    pub cluster_id: ClusterId,
    /// The first membership, if this member has just founded the cluster.
    pub members: Option<BTreeMap<NodeId, Peer>>,
}

impl OwnIdentity {
    /// Waits until this member's cluster exists, and founds it if this member is the founder. `is_restored` says whether
    /// the data directory has the data that the cluster begins with.
    ///
    /// # Errors
    /// Fails if this member has not run Raft, but its cluster already exists: the member has lost its data.
    pub async fn await_cluster(
        &self,
        env: &Env,
        is_restored: bool,
        activity: &Activity,
    ) -> Result<Founded, StartError> {
        let calls = Calls::new(&self.config, env);
        let mut waiting = Waiting::new("waiting for the founding members", activity);
        loop {
            let (cluster_id, has_started) = self.file.cluster();
            if has_started || (cluster_id != 0 && !is_founder(&self.config)) {
                return Ok(Founded { cluster_id, members: None });
            }
            let step = tokio::select! {
                biased;
                () = self.enrolment(), if cluster_id == 0 => continue,
                step = self.ask_founders(&calls, is_restored) => step,
            };
            match step {
                Step::Bootstrap(chosen) => {
                    let cluster_id = chosen.unwrap_or_else(|| env.random().max(1));
                    if let Some(founded) = self.found_cluster(&calls, cluster_id, is_restored).await? {
                        return Ok(founded);
                    }
                }
                Step::Resume if is_founder(&self.config) => {
                    self.file.record_initialized()?;
                    continue;
                }
                Step::Stop(refusal) => return Err(self.error(&refusal)),
                Step::Wait(wait) => waiting.report_wait(&wait),
                Step::Resume | Step::Join(_) | Step::Serve(_) | Step::StandAside(_) => continue,
            }
            if cluster_id == 0 {
                let _ = timeout(RETRY_INTERVAL, self.enrolment()).await;
            } else {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Resolves once the founder has enrolled this member.
    async fn enrolment(&self) {
        while self.file.cluster().0 == 0 {
            self.news.notified().await;
        }
    }

    /// Asks the other founding members, and returns the next step. Before a bootstrap, it also listens for calls.
    async fn ask_founders(&self, calls: &Calls, is_restored: bool) -> Step {
        let refresh = || {
            let enrolled_in = Some(self.file.cluster().0).filter(|id| *id != 0);
            let mut record = self.record.lock();
            record.set_directory(match enrolled_in.filter(|_| is_restored) {
                Some(cluster_id) => Directory::Restored(cluster_id),
                None => Directory::Vacant { enrolled_in, left: None },
            });
            record
        };
        let targets = refresh().targets();
        let replies = calls.ask_all(targets).await;
        let step = {
            // The founder may have enrolled this member meanwhile, and the others are then expected to start Raft.
            let mut record = refresh();
            for (target, replies) in replies {
                observe(&mut record, &target, replies);
            }
            record.forget_calls();
            record.next_step()
        };
        if matches!(step, Step::Bootstrap(_)) {
            sleep(self.config.heartbeat * LISTEN_HEARTBEATS).await;
        }
        self.take_step()
    }

    /// Enrols the founding members in the new cluster. Returns `None` if one of them has failed to answer.
    async fn found_cluster(
        &self,
        calls: &Calls,
        cluster_id: ClusterId,
        is_restored: bool,
    ) -> Result<Option<Founded>, StartError> {
        let mut members = founding_members(&self.config);
        let others = members.iter().filter(|(id, _)| **id != self.config.id);
        for (id, peer) in others {
            let found = async |mut client: PeerClient| client.found(cluster_id, &members).await;
            if let Err(error) = calls.call(Via::Expected(*id), &peer.peer_addr, found).await {
                warn!(member = id, %error, "a member could not join the new cluster");
                return Ok(None);
            }
        }
        self.adopt(cluster_id)?;
        if is_restored {
            // A later start could not tell with which list the cluster has first run.
            let memory = self.record.lock().memory().clone();
            self.file.record_memory(memory)?;
        }
        info!(cluster_id, members = ?members.keys().collect::<Vec<_>>(), "founded the cluster");
        for peer in members.values_mut() {
            peer.format = LOG_FORMAT;
        }
        Ok(Some(Founded { cluster_id, members: Some(members) }))
    }

    /// Records that this member is a founding member of `cluster_id`.
    pub(super) fn adopt(&self, cluster_id: ClusterId) -> Result<(), StartError> {
        let mut own = Identity::new(&self.config, cluster_id);
        own.founded_alone = self.config.members.len() == 1;
        self.file.adopt(own)?;
        self.news.notify_one();
        Ok(())
    }
}

/// Checks that the founder bootstraps the cluster that `config` describes.
pub fn check_founders(
    config: &Config,
    cluster_id: ClusterId,
    members: &BTreeMap<NodeId, Peer>,
) -> Result<(), Error> {
    if cluster_id == 0 {
        return Err(Error::Invalid("0 is not a valid cluster id".to_owned()));
    }
    if *members != founding_members(config) {
        return Err(Error::WrongCluster(format!(
            "member {} is configured with members {}, but the founder has {}: give all the same list",
            config.id,
            listed(&founding_members(config)),
            listed(members)
        )));
    }
    Ok(())
}

fn listed(members: &BTreeMap<NodeId, Peer>) -> String {
    let entry = |(id, peer): (&NodeId, &Peer)| format!("{id}={},{}", peer.peer_addr, peer.client_addr);
    members.iter().map(entry).collect::<Vec<_>>().join(";")
}
