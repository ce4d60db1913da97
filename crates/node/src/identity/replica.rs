//! Finds the id and the role of a replica that knows only its own address and those of all replicas
//! (docs/adr/0036-identity.md).
//!
//! The result is the `id`, `members` and `join` that an operator would have set, and the member starts with those. A
//! replica that has never run Raft first answers as an `empty_replica`, and asks its peers until the decision is clear.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_common::env::Env;
use quorate_config::Config;
use quorate_identity::{Directory, Memory, Record, Step};
use quorate_raft::{
    peer_clients::PeerClients,
    service::LeaderHandler,
    snapshots::SnapshotStore,
    wire::{JoinReply, JoinRequest},
};
use quorate_telemetry::{info, warn};
use quorate_transport::Acceptor;
use quorate_types::{ClusterId, Error, NodeId, mutant::Mutant};
use tokio::time::sleep;

use super::{
    calls::{Calls, observe},
    empty_replica::EmptyReplica,
    join::{ask_leader_through, request_for_id},
    settings,
    waiting::{Activity, Waiting},
};
use crate::{
    data_dir::{
        contents::AsideReason,
        identity::{DataDir, Identity},
    },
    lifecycle::Lifecycle,
    peer_port::{PeerPort, no_connections},
    start_error::StartError,
};

/// The pause between two rounds of calls. Each round makes new connections, because a name may lead to another machine
/// by then. So the pause grows with the wait, up to the maximum.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// How an empty replica gets its cluster.
enum Entrance {
    /// The replica bootstraps the cluster, with these settings.
    Founder(Box<Config>),
    /// The cluster has assigned an id.
    Member(Box<Identity>),
}

/// Returns the settings with which the replica starts. Waits until it can belong to a cluster.
///
/// `Handler` only names the type of the peer service. No handler runs before the replica has a cluster.
pub async fn find_place<Handler: LeaderHandler>(
    config: &Config,
    dir: &Arc<DataDir>,
    env: &Env,
    tls: Option<Arc<Acceptor>>,
    lifecycle: &Lifecycle,
    activity: &Activity,
) -> Result<Config, StartError> {
    match dir.stored_identity()? {
        Some(own) if own.removed => set_aside(dir, &own)?,
        Some(own) if own.initialized => return Ok(as_member(config, own.node_id)),
        Some(own) if is_restored(dir) => {
            return Ok(Config { join: Vec::new(), ..as_member(config, own.node_id) });
        }
        _ => {}
    }
    let (process, left) = (env.random().max(1), dir.left_cluster()?);
    let founding = as_founding_member(config).unwrap_or_else(|| as_member(config, NodeId::MAX));
    let empty = Arc::new(EmptyReplica::new(founding.clone(), dir.clone(), process, left));
    let port = PeerPort {
        id: founding.id,
        env: env.clone(),
        tls,
        lifecycle: lifecycle.clone(),
        connections: no_connections(),
        bootstrap: empty.clone(),
        cluster_id: Arc::default(),
    };
    port.open::<Handler>(&founding, Arc::default()).await?;
    let entrance = wait_for_cluster(config, dir, env, process, left, activity).await;
    empty.close();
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

async fn wait_for_cluster(
    config: &Config,
    dir: &DataDir,
    env: &Env,
    process: u64,
    left: Option<ClusterId>,
    activity: &Activity,
) -> Result<Entrance, StartError> {
    let calls = Calls::new(config, env);
    let mut waiting = Waiting::new("waiting for other replicas", activity);
    let vacant = Directory::Vacant { enrolled_in: None, left };
    let mut record = Record::new(settings(config, process), vacant, Memory::default());
    loop {
        for (target, replies) in calls.ask_all(record.targets()).await {
            observe(&mut record, &target, replies);
        }
        // A cluster starts only after it has enrolled its founding members, so the identity is read after the answers.
        let enrolment = dir.stored_identity()?;
        record.set_directory(Directory::Vacant {
            enrolled_in: enrolment.as_ref().map(|own| own.cluster_id),
            left,
        });
        match (record.next_step(), enrolment) {
            (Step::Bootstrap(_), _) => return Ok(Entrance::Founder(Box::new(as_founder(config)))),
            (Step::Resume, Some(own)) => return Ok(Entrance::Member(Box::new(own))),
            (Step::Join(members), _) => {
                if let Some(why) = dir.lack_of_room(config.free_bytes_min) {
                    waiting.report(why);
                    sleep(RETRY_INTERVAL_MAX).await;
                    continue;
                }
                let request = JoinRequest { process, ..request_for_id(config, dir.join_key(env)?) };
                match join(&members, &request, env).await {
                    Ok(JoinReply { cluster_id, member_id, .. }) => {
                        info!(id = member_id, cluster_id, "joined the cluster");
                        return Ok(Entrance::Member(Box::new(Identity::new(
                            &as_member(config, member_id),
                            cluster_id,
                        ))));
                    }
                    // A remaining member still names its last leader, at whose address a replica without data answers `NotReady`.
                    Err(Error::NoLeader | Error::NoQuorum | Error::NotReady(_)) => {
                        waiting.report_wait(&record.wait_for_leader(&members));
                    }
                    Err(error) => {
                        waiting.report(format!("the cluster has not accepted this replica yet: {error}"))
                    }
                }
            }
            (Step::Wait(wait), _) => waiting.report_wait(&wait),
            (Step::Resume | Step::Serve(_) | Step::StandAside(_) | Step::Stop(_), _) => {}
        }
        sleep((waiting.elapsed() / 20).clamp(RETRY_INTERVAL, RETRY_INTERVAL_MAX)).await;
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
            // The member redirected the request to its last known leader, which is unreachable. Treat that as
            // `NoLeader`.
            Err(Error::Connection { endpoint, .. }) if !members.contains(&endpoint) => {}
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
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
fn as_founder(config: &Config) -> Config {
    let mut members = config.founding_peers();
    if Mutant::SilenceIsEmpty.is_on() || Mutant::LossHidden.is_on() {
        members.retain(|_, addr| addr.peer == config.advertise_peer);
    }
    Config { id: 1, members, ..config.clone() }
}

/// Whether `quorate restore` or `quorate recover` has prepared the directory, given that Raft has never run in it.
fn is_restored(dir: &DataDir) -> bool {
    let snapshots = dir.join("snapshots");
    // Unreadable data must not be taken for none.
    snapshots.exists() && !matches!(SnapshotStore::open(snapshots).and_then(|it| it.newest()), Ok(None))
}

fn set_aside(dir: &DataDir, own: &Identity) -> Result<(), StartError> {
    let moved_to = dir.set_aside(AsideReason::Removal)?;
    warn!(id = own.node_id, moved_to = %moved_to.display(), "this replica has left its cluster, and starts without data. If it has served clients since its removal, as old copies of a \
         majority can, only the data that was moved has those writes (docs/runbook.md#lost-writes)");
    Ok(())
}
