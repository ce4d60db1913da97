//! Keeps a copy of a member from speaking in that member's name (docs/adr/0036-identity.md).
//!
//! A copy has the member's id, data and certificate, but not its address. So a call that counts toward a quorum
//! names the sending process, and is accepted only if that process answers at the member's address.

use std::sync::atomic::Ordering::Relaxed;

use openraft::async_runtime::WatchReceiver;
use quorate_identity::IdentityRefusal;
use quorate_types::{Error, NodeId, mutant::Mutant};

use super::PeerContext;
use crate::wire::{IdentifyRequest, LocateReply};

impl<L> PeerContext<L> {
    /// Fails unless `process` is the one that answers at the address of member `id`. The address is called only if
    /// `process` differs from the one that last answered there.
    pub(super) async fn check_not_a_copy(&self, id: NodeId, process: u64) -> Result<(), Error> {
        // A lagging member must be able to elect a member that it does not know yet.
        let Some(addr) = self.address_of(id).filter(|_| !Mutant::CallerUnchecked.is_on()) else {
            return Ok(());
        };
        if self.peer_clients.to(id, &addr).is_ok_and(|member| member.link.process.load(Relaxed) == process) {
            return Ok(());
        }
        let found = self.locate(id).await?;
        if found.process == process {
            Ok(())
        } else {
            Err(Error::Invalid(IdentityRefusal::explain_copy(id, &found.peer_addr)))
        }
    }

    /// Returns the process of member `id` that answers at the member's address now.
    pub(super) async fn locate(&self, id: NodeId) -> Result<LocateReply, Error> {
        let peer_addr = self.address_of(id).ok_or(Error::MemberNotFound(id))?;
        let unreachable = || Error::NotReady(format!("it cannot reach member {id} at {peer_addr}"));

        // The caller would take an `Error::Connection` for a failure of its own connection.
        let mut member = self.peer_clients.to(id, &peer_addr).map_err(|_| unreachable())?;
        match member.identify(IdentifyRequest::default()).await {
            Ok(found) if found.cluster_id == member.link.envelope.cluster_id => {
                Ok(LocateReply { peer_addr, process: found.process })
            }
            _ => Err(unreachable()),
        }
    }

    /// Whether this member, whose id is `me`, advertises `address`, or is about to move away from it.
    pub(super) fn has_address(&self, me: NodeId, address: &str) -> bool {
        self.peer_clients.advertises(address)
            || self.logged_address_of(me).is_none_or(|logged| logged == address)
    }

    fn address_of(&self, id: NodeId) -> Option<String> {
        self.members.peer_addr(id).or_else(|| self.logged_address_of(id))
    }

    fn logged_address_of(&self, id: NodeId) -> Option<String> {
        let logged = self.raft.server_metrics().borrow_watched().membership_config.clone();
        Some(logged.membership().get_node(&id)?.peer_addr.clone())
    }
}
