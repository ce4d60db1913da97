//! Joins an existing cluster: a new member requests an id from the leader.
//!
//! The request contains a random key, which is stored in the data directory. If the answer is lost, or this
//! member stops before it has stored its id, it sends the same key again and gets the same id.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_common::env::Env;
use quorate_config::{Config, discover};
use quorate_raft::{
    format::LOG_FORMAT,
    peer_clients::PeerClients,
    wire::{JoinReply, JoinRequest},
};
use quorate_telemetry::{debug, info};
use quorate_types::{Error, NodeId};
use tokio::time::{sleep, timeout};

use super::{
    calls::at,
    waiting::{Activity, Waiting},
};
use crate::{
    data_dir::identity::{DataDir, Identity},
    peer_port::private::net_for_joining,
    start_error::{StartCause, StartError},
};

/// The timeout for one request, during which the leader commits a log entry.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a member that already has an id tries to confirm it before starting anyway.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay between rounds of join attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Joins a cluster if [`Config::join`] is set and Raft has never run here. Returns the configuration with the
/// member's id and addresses.
///
/// A member that has an id but has not run Raft yet asks again, because it may have been removed or have a
/// new address. If no leader answers, it starts with the stored id: the configured members may all have been
/// replaced, or the cluster may need this member's vote.
///
/// # Errors
/// [`Error::Invalid`] if the cluster refuses the addresses, or the data directory cannot be used.
pub async fn join_if_needed(
    config: Config,
    dir: &DataDir,
    env: &Env,
    activity: &Activity,
) -> Result<Config, StartError> {
    if config.join.is_empty() {
        return Ok(config);
    }
    let own = config.advertised();
    let with_id = |id| Config { id, members: [(id, own)].into(), ..config.clone() };
    let former = dir.identity(&config)?;
    if let Some(own) = former.as_ref().filter(|own| own.initialized) {
        return Ok(with_id(own.node_id));
    }
    if let Some(own) = former.as_ref().filter(|own| !own.founders.is_empty() || !dir.is_joining()) {
        // Joining would delete the data that `restore` or `recover` has prepared.
        return Err(StartCause::Other.because(format!(
            "data directory {} was prepared for founding cluster {}, but `join` is set: start member {} with \
             `id` and `members`, or join with an empty data directory",
            dir.path().display(),
            own.cluster_id,
            own.node_id
        )));
    }
    let asking = ask_for_id(&config, dir.join_key(env)?, env, activity);
    let JoinReply { cluster_id, member_id, .. } = match &former {
        None => asking.await?,
        Some(own) => match timeout(CONFIRM_TIMEOUT, asking).await {
            Ok(reply) => reply?,
            Err(_) => {
                info!(id = own.node_id, "no leader answered: starting with the stored id");
                return Ok(with_id(own.node_id));
            }
        },
    };
    let config = with_id(member_id);
    // The member may have been removed before it received any entries. It then gets another id.
    dir.enrol(&Identity::new(&config, cluster_id))?;
    info!(id = member_id, cluster_id, "joined the cluster");
    Ok(config)
}

/// Asks the configured members in turn until the leader assigns an id.
async fn ask_for_id(config: &Config, key: u64, env: &Env, activity: &Activity) -> Result<JoinReply, Error> {
    let request = request_for_id(config, key);
    let peers = PeerClients::anonymous(net_for_joining(config, env), BTreeMap::new());
    let mut waiting = Waiting::new("waiting to join the cluster", activity);
    loop {
        // The DNS records may not exist yet, so each round looks them up again.
        let mut reasons = BTreeSet::new();
        for listed in &config.join {
            let found = discover(&[listed]).await;
            reasons.extend(found.as_ref().err().map(Error::to_string));

            for address in found.unwrap_or_default() {
                match ask_leader_through(&peers, &address, &request).await {
                    Err(
                        error @ (Error::Invalid(_)
                        | Error::Refused { .. }
                        | Error::MemberNotFound(_)
                        | Error::TooLarge { .. }),
                    ) => {
                        return Err(error);
                    }
                    Err(error) => reasons.insert(error.to_string()),
                    Ok(reply) => return Ok(reply),
                };
            }
        }
        waiting.report(Vec::from_iter(reasons).join("; "));
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the request with which a member with these settings asks for an id.
pub fn request_for_id(config: &Config, key: u64) -> JoinRequest {
    let own = config.advertised();
    JoinRequest {
        peer_addr: own.peer,
        client_addr: own.client,
        is_replica: config.learner,
        replaces: config.replace,
        key,
        format: LOG_FORMAT,
        ..JoinRequest::default()
    }
}

/// Sends a join request to the member at `address`, and then to its leader.
pub async fn ask_leader_through(
    peers: &PeerClients,
    address: &str,
    request: &JoinRequest,
) -> Result<JoinReply, Error> {
    follow_redirect(peers, ask(peers, 0, address, request).await?, request).await
}

/// Sends a join request to member `id` at `address`, or to whichever member is there if `id` is 0.
pub async fn ask(
    peers: &PeerClients,
    id: NodeId,
    address: &str,
    request: &JoinRequest,
) -> Result<JoinReply, Error> {
    debug!(address, "asking the cluster to accept this member");
    let mut client = peers.to(id, address).map_err(|error| at(address, error))?;
    let late = |_| Err(Error::deadline(format!("an answer from {address}")));
    timeout(REQUEST_TIMEOUT, client.join(request.clone()))
        .await
        .unwrap_or_else(late)
        .map_err(|error| at(address, error))
}

/// Returns the leader's reply, after repeating the request there if `reply` is a redirect.
pub async fn follow_redirect(
    peers: &PeerClients,
    reply: JoinReply,
    request: &JoinRequest,
) -> Result<JoinReply, Error> {
    let reply =
        if reply.leader_addr.is_empty() { reply } else { ask(peers, 0, &reply.leader_addr, request).await? };
    if reply.member_id == 0 { Err(Error::NoLeader) } else { Ok(reply) }
}
