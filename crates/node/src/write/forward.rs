//! A follower forwards a write to the leader, which never forwards it again.

use bytes::Bytes;
use quorate_raft::{
    types::{Peer, Proposal},
    wire::ProposeRequest,
};
use quorate_store::state::{self, Applied};
use quorate_telemetry::{
    debug,
    trace::{self, Kind},
};
use quorate_types::{Error, NodeId};
use tokio::time::sleep;

use super::{Attempt, Writes, unknown};
use crate::{call::Call, leader::without_leaders_end};

/// A forwarded write up to this size takes a leader no time, unless it is expensive.
const SMALL_WRITE_BYTES: usize = 16 << 10;

impl Writes {
    /// Proposes a command on behalf of a follower if this member is the leader. Never forwards it again.
    pub async fn propose_forwarded(&self, encoded: Bytes, mut call: Call) -> Result<Applied, Error> {
        let proposal = Proposal::forwarded(&encoded)?;
        state::validate_command(proposal.command(), &self.base.config.limits)?;

        call.caller = proposal.command().caller.clone();
        call.permit = Some(self.admission.write(&call)?.held());

        self.leadership.check_is_leader()?;
        call.check_time("the write to be proposed")?;
        Ok(self.propose_here(proposal, &call).await?)
    }

    /// Sends a proposal to the leader. If that fails after it was sent, the outcome is unknown.
    pub(super) async fn forward(
        &self,
        id: NodeId,
        peer: &Peer,
        proposal: &Proposal,
        call: &Call,
    ) -> Result<Applied, Attempt> {
        let client = self.peer_clients.to(id, &peer.peer_addr);
        let mut client = client.map_err(|error| forward_failed(id, error))?;

        debug!(request_id = %call.request_id, leader = id, "forwarding to the leader");
        let request = ProposeRequest { command: proposal.encoded(), client: call.origin.client() };
        let mut span = self.base.tracer.child("forward");
        span.set_kind(Kind::Client);
        span.set("quorate.leader", id);
        let sent = trace::within(span.context(), client.propose(request, &call.request_id, call.left()));

        let is_quick =
            proposal.size() <= SMALL_WRITE_BYTES && !self.state.is_expensive(&proposal.command().op);
        // A slow write may still get its answer. Giving that up costs nothing if a session lets the caller repeat it.
        let has_session = proposal.command().session.is_some();
        let may_abandon = is_quick || has_session;

        // A leader that hands over still answers the writes that it has. One that is paused or cut off does not.
        let abandoned = async {
            let timeouts = self.leadership.timeouts();
            sleep(if has_session { timeouts.answer() } else { timeouts.give_up() }).await;
            self.leadership.not_led_by(id).await;
            sleep(self.base.config.heartbeat).await;
        };

        let reply = tokio::select! {
            biased;
            reply = call.outcome("the leader's answer", sent) => reply.map_err(Attempt::Final)?,
            () = abandoned, if may_abandon => return Err(unknown(format!("member {id} was replaced as the leader before it answered"))),
        };
        if let Err(error) = &reply {
            span.fail(error.reason());
        }
        reply.map_err(|error| forward_failed(id, error))
    }
}

/// Decides whether a forwarded write is safe to retry.
fn forward_failed(id: NodeId, error: Error) -> Attempt {
    match without_leaders_end(error) {
        error @ (Error::NotLeader { .. } | Error::NoLeader | Error::NoQuorum | Error::NotReady(_)) => {
            Attempt::NotAppended(error)
        }
        // An unreachable leader is treated as no leader.
        Error::Connection { maybe_committed: false, .. } | Error::WrongCluster(_) => {
            Attempt::NotAppended(Error::NoLeader)
        }
        Error::Connection { why, .. } => Attempt::Final(Error::UnknownOutcome(format!("member {id}: {why}"))),
        error => Attempt::Final(error),
    }
}
