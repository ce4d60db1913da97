//! Keeps authentication off while a peer port would bypass it, because a member with such a port would have to stop
//! (`peer_port/protection`).
//!
//! The check precedes the log, because it depends on settings that differ between members.

use std::net::SocketAddr;

use futures::future::join_all;
use quorate_raft::wire::IdentifyRequest;
use quorate_types::{Error, NodeId};
use tokio::time::timeout;

use crate::{
    Node,
    call::Call,
    listeners,
    peer_port::protection::{self, refusal},
};

impl Node {
    /// Returns the peer address that bypasses the login or the certificate which this member requires of clients.
    pub(crate) fn bypassing_peer_port(&self) -> Option<String> {
        let needs_credentials = self.is_auth_enabled() || self.requires_certificate();
        needs_credentials.then(|| self.open_peer_port()).flatten()
    }

    /// Whether this member accepts only clients with a certificate.
    pub fn requires_certificate(&self) -> bool {
        protection::requires_certificate(self.config())
    }

    /// Fails if authentication is off, and this member or another that answers has an open peer port.
    pub(super) async fn check_peer_ports(&self, call: &Call) -> Result<(), Error> {
        // A member with TLS can have only peers with TLS.
        if self.is_auth_enabled() || self.inner.peer_tls.is_some() {
            return Ok(());
        }
        if let Some(address) = self.open_peer_port() {
            return Err(refusal(self.config().id, address));
        }

        // The membership does not show where the others listen, or whether they trust their network.
        let mut others = self.inner.leadership.peer_addrs();
        others.remove(&self.config().id);
        let answers = join_all(others.iter().map(|(id, addr)| self.ask_for_open_port(*id, addr, call))).await;
        let open = others.keys().zip(answers).find_map(|(id, address)| Some(refusal(*id, address?)));
        open.map_or(Ok(()), Err)
    }

    /// The address to which the peer port is bound, or `None` while it is closed.
    pub fn bound_peer_address(&self) -> Option<SocketAddr> {
        self.inner.gate.bound_address()
    }

    fn open_peer_port(&self) -> Option<String> {
        // A sole member closes its port as soon as clients need credentials.
        if self.inner.gate.is_sole() {
            return None;
        }
        listeners::open_peer_port(self.config(), self.inner.leadership.peer_addrs().into_values())
    }

    /// Returns the open peer port of another member. One that is down, or too old to tell, counts as having none.
    async fn ask_for_open_port(&self, member: NodeId, addr: &str, call: &Call) -> Option<String> {
        // A silent member must leave time for the write.
        let limit = self.inner.peers.timeouts().probe().min(call.left() / 3);

        let mut peer = self.inner.peer_clients.to(member, addr).ok()?;
        let reply = timeout(limit, peer.identify(IdentifyRequest::default())).await.ok()?.ok()?;
        Some(reply.open_peer_port).filter(|address| !address.is_empty())
    }
}
