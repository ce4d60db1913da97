//! A stray: a member whose data directory does not belong to its cluster, and that is started with its usual
//! settings. It must answer no client, and must stop.

use std::{sync::Arc, time::Duration};

use quorate::{Config, Node, server};
use quorate_client::api::KvApi;
use quorate_common::env::Net;
use quorate_config::MemberAddr;
use quorate_types::{CallOptions, Error, KeyRange, Level, Range};
use tokio::time::{sleep, timeout};

use super::{Member, POLL_INTERVAL, client_addr};
use crate::world::{
    SimNet, World,
    disk::{SimDisk, SimStores},
};

/// How long a stray may run. One that joins must wait for a leader to refuse it.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A peer port on which no cluster calls.
const UNKNOWN_PORT: u32 = 7499;

/// What a stray finds on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stray {
    /// Nothing.
    Wiped,
    /// The data of a cluster in which it was the only member.
    RanAlone,
}

/// Runs a stray until it stops or has violated the invariant. It has a disk of its own, so the ledger still
/// counts the entries that the member had made durable.
pub async fn run(world: &World, member: &Member, stray: Stray) -> turmoil::Result {
    let config = Config { data_dir: member.dir.with_extension("stray"), ..member.config() };
    let disk = Arc::new(SimDisk::new(member.id));
    tokio::spawn(disk.clone().run());
    if stray == Stray::RanAlone {
        run_alone(member, disk.clone(), &config).await?;
    }
    let name = member.name();
    world.trace.event(&name, format!("starts as a stray: {stray:?}"));
    let violated = |what| world.trace.violation(format!("one cluster: the stray {name} ({stray:?}) {what}"));
    match timeout(REFUSAL_TIMEOUT, serve(member, disk, config.clone())).await {
        Ok(Ok(refusal)) => {
            world.cover("stray refused");
            // The path differs between processes, and would change the trace.
            let refusal = refusal.replace(&*config.data_dir.to_string_lossy(), "its directory");
            world.trace.event(&name, format!("refuses to run: {refusal}"));
        }
        Ok(Err(what)) => violated(what),
        Err(_) => violated("does not stop".to_owned()),
    }
    Ok(())
}

async fn start(member: &Member, disk: Arc<SimDisk>, config: Config) -> Result<Node, Error> {
    Node::start_on(Arc::new(SimStores { disk, watch: |log| log }), member.env(), config).await
}

/// Leaves the data of a single-member cluster on the disk.
async fn run_alone(member: &Member, disk: Arc<SimDisk>, usual: &Config) -> Result<(), Error> {
    let (id, peer) = (member.id, format!("{}:{UNKNOWN_PORT}", member.name()));
    let members = [(id, MemberAddr { peer: peer.clone(), client: client_addr(id) })].into();
    let config = Config { id, members, advertise_peer: peer, join: Vec::new(), ..usual.clone() };
    let node = start(member, disk, config).await?;
    while node.put("alone", "yes").await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    node.shutdown().await
}

/// Returns the reason with which the stray stops. The error says what it did instead.
async fn serve(member: &Member, disk: Arc<SimDisk>, config: Config) -> Result<String, String> {
    let node = match start(member, disk, config).await {
        Ok(node) => node,
        Err(refusal) => return Ok(refusal.to_string()),
    };
    let listening = SimNet::default().listen(client_addr(member.id)).await.map_err(|why| why.to_string())?;
    tokio::select! {
        biased;
        refusal = node.failed() => Ok(refusal),
        () = first_answer(&node) => Err("serves a second cluster".to_owned()),
        () = server::serve_clients(node.clone(), None, listening.incoming, std::future::pending()) => {
            Ok(node.failed().await)
        }
    }
}

/// Resolves once the node has answered a read at the weakest level.
async fn first_answer(node: &Node) {
    let range = Range::new(KeyRange::prefix(""));
    while node.range_with(range.clone(), Level::Eventual.into(), CallOptions::default()).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
}
