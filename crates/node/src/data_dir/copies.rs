//! Stops a process whose data directory is a copy of a running member's (docs/adr/0034-copies.md).
//!
//! Safety does not depend on this check, because the peers refuse the votes of a copy. It tells the operator why this
//! process cannot serve.

use std::collections::BTreeMap;

use futures::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use quorate_client::env::Env;
use quorate_raft::{members::Members, peer_clients::PeerClients, service::copy_error, wire::LocateReply};
use quorate_types::{Error, NodeId};
use tokio::time::timeout;

use super::bootstrap::{Bootstrap, REQUEST_TIMEOUT, identify};

impl Bootstrap {
    /// Fails if another process is this member: one that answers at this member's address, or one that the peers
    /// find there. The two can differ, because a machine often resolves its own name to itself.
    pub async fn refuse_copy(&self, env: &Env, members: &Members, peers: &PeerClients) -> Result<(), Error> {
        let id = self.config.id;
        let at_own_address = async {
            let Some(addr) = members.peer_addr(id) else { return Ok(()) };
            let found = identify(&PeerClients::anonymous(env.net(), BTreeMap::new()), id, &addr).await;
            let own_cluster = self.cluster_id().get().copied();
            match found.is_some_and(|it| Some(it.cluster_id) == own_cluster && it.process != self.process) {
                true => Err(copy_error(id, &addr)),
                false => Ok(()),
            }
        };
        let others = members.ids().into_iter().filter(|other| *other != id);
        let others = others.filter_map(|other| Some((other, members.peer_addr(other)?)));
        // A process that is only starting gives way to one that any peer already counts.
        let at_peers = try_join_all(others.map(|(other, addr)| async move {
            let found = locate(peers, other, &addr, id).await.filter(|found| found.process != self.process);
            found.map_or(Ok(()), |found| Err(copy_error(id, &found.peer_addr)))
        }));
        tokio::try_join!(at_own_address, at_peers).map(drop)
    }

    /// Fails if a peer finds another process at this running member's address, and no peer finds this one. While DNS changes,
    /// the peers can disagree, and neither process must stop because of that.
    pub async fn ask_peers(
        &self,
        peers: &PeerClients,
        others: BTreeMap<NodeId, String>,
    ) -> Result<(), Error> {
        let me = self.config.id;
        let mut answers: FuturesUnordered<_> =
            others.iter().map(|(id, addr)| locate(peers, *id, addr, me)).collect();
        let mut verdict = Ok(());
        while let Some(answer) = answers.next().await {
            match answer {
                Some(found) if found.process == self.process => return Ok(()),
                Some(found) => verdict = Err(copy_error(me, &found.peer_addr)),
                None => {}
            }
        }
        verdict
    }
}

/// Asks the member `id` at `addr` which process it finds at the address of the member `wanted`.
pub async fn locate(peers: &PeerClients, id: NodeId, addr: &str, wanted: NodeId) -> Option<LocateReply> {
    timeout(REQUEST_TIMEOUT, peers.to(id, addr).ok()?.locate(wanted)).await.ok()?.ok()
}
