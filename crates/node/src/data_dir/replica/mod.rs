//! Finds the id and the role of a replica that knows only its own address and those of all replicas
//! (docs/adr/0035-replicas.md).
//!
//! The result is the `id`, `members` and `join` that an operator would have set, and the member starts with those. A
//! replica that has never run Raft first waits in the `lobby`, and asks its peers until the `decision` is clear.

mod decision;
mod lobby;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_client::env::Env;
use quorate_config::Config;
use quorate_raft::{
    peer_clients::PeerClients,
    snapshots::SnapshotStore,
    wire::{JoinReply, JoinRequest},
};
use quorate_telemetry::{info, warn};
use quorate_transport::Acceptor;
use quorate_types::{Error, NodeId, mutant::Mutant};
use tokio::time::{Instant, sleep};

use self::{
    decision::{Step, Survey},
    lobby::Lobby,
};
use super::{
    bootstrap::identify_at,
    identity::{DataDir, Identity},
    join::{ask_leader_through, request_for_id},
};
use crate::{StartError, lifecycle::Lifecycle, peers::PeerPort};

/// The pause between two rounds of calls. Each round makes new connections, because a name may lead to another machine
/// by then. So the pause grows with the wait, up to the maximum.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How often a replica repeats why it waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// How a replica leaves the lobby.
enum Entrance {
    /// It bootstraps the cluster, with these settings.
    Founder(Box<Config>),
    /// The cluster has assigned an id.
    Member(Identity),
}

/// Returns the settings with which the replica starts. Waits until it can belong to a cluster.
pub async fn find_place(
    config: &Config,
    dir: &Arc<DataDir>,
    env: &Env,
    tls: Option<Arc<Acceptor>>,
    lifecycle: &Lifecycle,
) -> Result<Config, StartError> {
    match dir.stored_identity()? {
        Some(own) if own.removed => set_aside(dir, &own)?,
        Some(own) if own.initialized => return Ok(as_member(config, own.node_id)),
        Some(own) if is_restored(dir) => {
            return Ok(Config { join: Vec::new(), ..as_member(config, own.node_id) });
        }
        _ => {}
    }
    let lobby = Arc::new(Lobby::new(config, dir.clone(), env.random().max(1)));
    let port = PeerPort { config: &lobby.founding, env, tls, lifecycle };
    port.open(lobby.clone(), Arc::default(), Arc::default()).await?;
    let entrance = wait_in_lobby(config, dir, env, lobby.process).await;
    lobby.close();
    match entrance? {
        Entrance::Founder(founding) => {
            dir.forget_enrolment()?;
            Ok(*founding)
        }
        Entrance::Member(own) => {
            dir.enrol(&own)?;
            // If the first replica loses its disk before anybody has voted, it enrols the founding members again.
            let is_as_listed = |founding: &Config| {
                let listed = Identity::new(founding, own.cluster_id);
                (listed.node_id, &listed.founders, &listed.addresses)
                    == (own.node_id, &own.founders, &own.addresses)
            };
            Ok(as_founding_member(config)
                .filter(is_as_listed)
                .unwrap_or_else(|| as_member(config, own.node_id)))
        }
    }
}

async fn wait_in_lobby(config: &Config, dir: &DataDir, env: &Env, process: u64) -> Result<Entrance, Error> {
    let (own, peers) = (&config.advertise_peer, &config.peers[..]);
    let (began, founders) = (Instant::now(), config.founding_peers().len() as u32);
    let mut next_report = began + RETRY_INTERVAL * 5;
    loop {
        let answers = peers.iter().filter(|address| *address != own).map(|address| async move {
            let answer = identify_at(env, address).await;
            (address.clone(), answer.map_err(|error| error.to_string()))
        });
        let answers = join_all(answers).await.into_iter().collect();
        // A cluster starts only after it has enrolled its founding members, so the identity is read after the answers.
        let enrolment = dir.stored_identity()?;
        let survey = Survey {
            own,
            peers,
            founders,
            enrolled_in: enrolment.as_ref().map(|own| own.cluster_id),
            answers,
        };
        let reason = match (survey.next_step(), enrolment) {
            (Step::Bootstrap, _) => return Ok(Entrance::Founder(Box::new(as_founder(config, &survey)))),
            (Step::Resume, Some(own)) => return Ok(Entrance::Member(own)),
            (Step::Resume, None) => continue,
            (Step::Join(members), _) => {
                let request = JoinRequest { process, ..request_for_id(config, dir.join_key(env)?) };
                match join(&members, &request, env).await {
                    Ok(JoinReply { cluster_id, member_id, .. }) => {
                        info!(id = member_id, cluster_id, "joined the cluster");
                        return Ok(Entrance::Member(Identity::new(
                            &as_member(config, member_id),
                            cluster_id,
                        )));
                    }
                    Err(error) => explain_refusal(&error, &survey),
                }
            }
            (Step::Wait(reason), _) => reason.to_string(),
        };
        if Instant::now() >= next_report {
            next_report = Instant::now() + REPORT_INTERVAL;
            info!(reason, "waiting for other replicas");
        }
        sleep((began.elapsed() / 20).clamp(RETRY_INTERVAL, RETRY_INTERVAL_MAX)).await;
    }
}

/// Asks the members at these addresses for an id, until one leads to the leader.
async fn join(members: &[String], request: &JoinRequest, env: &Env) -> Result<JoinReply, Error> {
    let clients = PeerClients::anonymous(env.net(), BTreeMap::new());
    let mut refusal = Error::NoLeader;
    for address in members {
        match ask_leader_through(&clients, address, request).await {
            Ok(reply) => return Ok(reply),
            Err(Error::NoLeader) => {}
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

fn explain_refusal(error: &Error, survey: &Survey) -> String {
    let members = survey.replicas(|reply| reply.initialized);
    let absent = survey.peers.iter().filter(|address| !members.contains(address)).map(String::as_str);
    match error {
        // A survivor still names its last leader, at whose address a replica without data answers `NotReady`.
        Error::NoLeader | Error::NoQuorum | Error::NotReady(_) => format!(
            "the cluster has no leader, and these replicas are silent or have no data: {}. If a majority has lost its \
             disks, run `quorate recover` (docs/replicas.md#a-majority-has-lost-its-disks)",
            absent.collect::<Vec<_>>().join(", ")
        ),
        error => format!("the cluster has not accepted this replica yet: {error}"),
    }
}

/// The settings of the member `id`, as if it had joined its peers.
fn as_member(config: &Config, id: NodeId) -> Config {
    Config { id, members: [(id, config.advertised())].into(), join: config.peers.clone(), ..config.clone() }
}

/// The settings with which a replica takes part in bootstrapping. `None` if the voters are complete without it.
fn as_founding_member(config: &Config) -> Option<Config> {
    let members = config.founding_peers();
    let (&id, _) = members.iter().find(|(_, addr)| addr.peer == config.advertise_peer)?;
    Some(Config { id, members, ..config.clone() })
}

/// The settings with which the first replica bootstraps the cluster.
fn as_founder(config: &Config, survey: &Survey) -> Config {
    let mut members = config.founding_peers();
    if Mutant::SilenceIsEmpty.is_on() || Mutant::LossHidden.is_on() {
        members.retain(|_, addr| addr.peer == *survey.own);
    }
    Config { id: 1, members, ..config.clone() }
}

/// Whether `quorate restore` or `quorate recover` has prepared the directory, given that Raft has never run in it.
fn is_restored(dir: &DataDir) -> bool {
    let snapshots = dir.join("snapshots");
    // Unreadable data must not be taken for none.
    snapshots.exists() && !matches!(SnapshotStore::open(snapshots).and_then(|it| it.newest()), Ok(None))
}

fn set_aside(dir: &DataDir, own: &Identity) -> Result<(), Error> {
    let moved_to = dir.set_aside_removed()?;
    warn!(id = own.node_id, moved_to = %moved_to.display(), "this replica has left its cluster, and starts without data");
    Ok(())
}
