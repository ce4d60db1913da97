//! Sends appends and heartbeats to one follower.

use std::time::Duration;

use openraft::network::RPCTypes;
use prost::Message;
use quorate_types::mutant::Mutant;
use tokio::time::Instant;

use super::{PeerNetwork, garbled};
use crate::{
    codec,
    read_lease::Position,
    types::{AppendEntriesRequest, AppendEntriesResponse, RPCError},
    wire as pb,
};

/// Before an append of this size is sent out of sequence, the follower is asked whether it needs the entries.
const ASK_FIRST_BYTES: usize = 16 << 10;
/// A rate at which even a slow follower stores an append that it has received.
const APPEND_STORE_BYTES_PER_SEC: f64 = 1e6;

impl PeerNetwork {
    /// Makes the follower store the entries of an append, unless it has them already or cannot accept them.
    pub(super) async fn replicate(
        &mut self,
        rpc: AppendEntriesRequest,
    ) -> Result<AppendEntriesResponse, RPCError> {
        self.check_may_speak()?;
        let is_in_sequence = self.sent_upto.take().is_some_and(|upto| Some(upto) == rpc.prev_log_id);
        let acknowledged = self.network.peer_clients.last_acknowledged(self.target, rpc.vote.leader_id.term);
        let request = pb::AppendRequest {
            acknowledged: acknowledged.map(Into::into),
            majority_delay_us: self.network.health.majority_delay().map(|delay| delay.as_micros() as u64),
            ..rpc.into()
        };
        if !is_in_sequence
            && request.encoded_len() >= ASK_FIRST_BYTES
            && !Mutant::AppendDeadlineFixed.is_on()
            && let Some(response) = self.ask_first(&request).await?
        {
            return Ok(response);
        }
        let last = end_of(&request);
        let response = self.append(request).await?;
        self.sent_upto = last.filter(|_| response.is_success()).map(Into::into);
        Ok(response)
    }

    /// Tries to answer an append without sending its entries. Returns `None` if the follower needs them.
    ///
    /// A new leader searches for the end of a follower's log with full appends, and an append whose answer
    /// was lost is repeated. On a slow link, each of them would take seconds. An empty append that follows an
    /// entry shows at once whether the follower has that entry.
    async fn ask_first(
        &mut self,
        request: &pb::AppendRequest,
    ) -> Result<Option<AppendEntriesResponse>, RPCError> {
        let after = |prev| pb::AppendRequest { prev, entries: Vec::new(), ..*request };
        let has_all = self.append(after(end_of(request))).await?;
        if !matches!(has_all, AppendEntriesResponse::Conflict) {
            return Ok(Some(has_all));
        }
        let can_append = self.append(after(request.prev)).await?;
        Ok(Some(can_append).filter(|response| !response.is_success()))
    }

    /// Sends an append, and records what the reply says about the follower. An acknowledgement waits for the
    /// members that read locally.
    async fn append(&mut self, request: pb::AppendRequest) -> Result<AppendEntriesResponse, RPCError> {
        let (term, last) = (request.vote.map_or(0, |vote| vote.term), end_of(&request));
        if let Some(commit) = request.commit {
            self.network.read_leases.disclose(Position { term, index: commit.index });
        }
        let sent = Instant::now();
        let reply = self.exchange(request).await?;
        self.record_promise(reply.promise_ms, sent);
        self.network.followers.record(self.target, reply.low_space.map(Into::into));
        self.network.health.record_report(self.target, reply.health);
        let response = codec::append_reply(reply).map_err(garbled)?;
        let stored = match &response {
            AppendEntriesResponse::Success => last.map(Into::into),
            AppendEntriesResponse::PartialSuccess(upto) => *upto,
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => None,
        };
        if let Some(entry) = stored {
            self.network.peer_clients.record_acknowledged(self.target, term, entry);
            self.network.read_leases.pass_gate(self.target, Position { term, index: entry.index() }).await;
        }
        Ok(response)
    }

    /// Sends an append over the stream, and waits for the reply for as long as the transfer makes progress.
    async fn exchange(&mut self, request: pb::AppendRequest) -> Result<pb::AppendReply, RPCError> {
        let client = self.client()?;
        let storing = Duration::from_secs_f64(request.encoded_len() as f64 / APPEND_STORE_BYTES_PER_SEC);
        let idle_max = self.network.append_timeout + storing;
        let open = async |requests| client.paced().append(client.request(requests)).await;
        // If this call times out, the stream is dropped with it, so a later append cannot mistake the late
        // answer for its own.
        let sending = self.appends.send(request, open);
        let waiting = client.link.channel.traffic.await_answer();
        let outcome = match Mutant::AppendDeadlineFixed.is_on() {
            true => tokio::time::timeout(self.network.append_timeout, sending).await.ok(),
            false => client.link.unless_idle(idle_max, sending).await,
        };
        if outcome.is_some() {
            waiting.answered();
        }
        self.answered(RPCTypes::AppendEntries, idle_max, outcome)
    }
}

/// Returns the position of the last entry of an append, or the position that an empty append follows.
fn end_of(request: &pb::AppendRequest) -> Option<pb::LogId> {
    request.entries.last().map_or(request.prev, |entry| entry.id)
}
