//! Sends one append or heartbeat to a follower, and handles its reply.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use futures::{Stream, StreamExt};
use openraft::{network::RPCTypes, raft::AppendError};
use prost::Message;
use quorate_types::mutant::Mutant;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{PeerNetwork, SYNC_ALLOWANCE, garbled, unreachable};
use crate::{
    codec, older_peers,
    peers::Observation,
    read_lease::Position,
    types::{AppendEntriesRequest, AppendResult, RPCError},
    wire as pb,
};

/// If an append is at least this large and does not continue from the last accepted one, the leader first asks the
/// follower whether it needs the entries.
const ASK_FIRST_BYTES: usize = 16 << 10;
/// The rate at which even a slow follower is expected to write entries to disk. It extends the timeout of a large
/// append.
const APPEND_STORE_BYTES_PER_SEC: f64 = 1e6;

/// An append that awaits its reply.
#[derive(Clone, Copy)]
pub struct Sent {
    pub at: Instant,
    pub bytes: usize,
    term: u64,
    prev: Option<pb::LogId>,
    last: Option<pb::LogId>,
}

impl PeerNetwork {
    /// Makes the follower store the entries of an append, unless it has them already or cannot accept them.
    pub(super) async fn replicate(&mut self, rpc: AppendEntriesRequest) -> Result<AppendResult, RPCError> {
        let is_in_sequence = self.sent_upto.take().is_some_and(|upto| Some(upto) == rpc.prev_log_id);
        let request = self.encode(rpc)?;
        if !is_in_sequence
            && request.encoded_len() >= ASK_FIRST_BYTES
            && !Mutant::AppendDeadlineFixed.is_on()
            && let Some(result) = self.ask_first(&request).await?
        {
            return Ok(result);
        }
        let result = self.append(request).await?;
        self.sent_upto = result.clone().ok().flatten();
        Ok(result)
    }

    /// Sends the only request of `heartbeats`. A follower that the quorum does not need may get it a little later.
    pub(super) async fn send_heartbeat(
        &mut self,
        mut heartbeats: impl Stream<Item = AppendEntriesRequest> + Unpin,
    ) -> Option<Result<AppendResult, RPCError>> {
        let heartbeat = heartbeats.next().await?;
        if let Some(later) = self.network.peers.schedule_heartbeat(self.target) {
            sleep_until(later).await;
        }
        let answer = self.replicate(heartbeat).await;
        match answer {
            Ok(Ok(_)) => self.network.peers.heartbeat_answered(self.target),
            _ => self.network.peers.heartbeat_failed(self.target),
        }
        Some(answer)
    }

    /// Sends an append that only announces a commit, and asks for no reply. Returns false if this append needs one.
    ///
    /// A reply would tell Raft nothing new, and the next entry would have to wait for it. If the notice is lost, the
    /// next heartbeat repeats the commit.
    pub(super) fn send_as_notice(&self, rpc: &AppendEntriesRequest) -> bool {
        let is_notice = rpc.entries.is_empty() && self.sent_upto == rpc.prev_log_id;
        let Some(stream) = self.appends.open.as_ref().filter(|_| is_notice) else { return false };
        let Ok(request) = self.encode(rpc.clone()) else { return false };
        self.begin(&request);
        stream.push(pb::AppendRequest { is_notice, ..request }).is_ok()
    }

    pub(super) fn encode(&self, rpc: AppendEntriesRequest) -> Result<pb::AppendRequest, RPCError> {
        self.check_may_speak()?;
        self.network.peers.pulse.beat();
        let majority_delay_us = self.network.health.majority_delay().map(|delay| delay.as_micros() as u64);
        Ok(pb::AppendRequest { majority_delay_us, ..rpc.into() })
    }

    /// Tries to answer an append without sending its entries. Returns `None` if the follower needs them.
    ///
    /// A new leader searches for the end of a follower's log with full appends, and an append whose answer
    /// was lost is repeated. On a slow link, each of them would take seconds. An empty append that follows an
    /// entry shows at once whether the follower has that entry.
    async fn ask_first(&mut self, request: &pb::AppendRequest) -> Result<Option<AppendResult>, RPCError> {
        let after = |prev| pb::AppendRequest { prev, entries: Vec::new(), compared: Vec::new(), ..*request };
        let has_all = self.append(after(end_of(request))).await?;
        if !matches!(has_all, Err(AppendError::Conflict { .. })) {
            return Ok(Some(has_all));
        }
        Ok(self.append(after(request.prev)).await?.err().map(Err))
    }

    /// Sends an append while no other is in flight, and opens the stream if necessary.
    async fn append(&mut self, request: pb::AppendRequest) -> Result<AppendResult, RPCError> {
        let request = pb::AppendRequest { compared: self.checksums_before(&request), ..request };

        let (client, clients, target) = (self.client()?, self.network.peer_clients.clone(), self.target);
        // `acknowledged` lets a follower detect that it has lost entries. It is filled in only when the append is
        // sent, because the follower may restart while the append waits for a connection.
        let with_acknowledged = move |request: pb::AppendRequest| pb::AppendRequest {
            acknowledged: clients.last_acknowledged(target, term_of(&request)).map(Into::into),
            ..request
        };
        let open = async |requests: ReceiverStream<_>| {
            client.paced().append(client.leader_request(requests.map(with_acknowledged))).await
        };
        // After a timeout the stream is dropped, so a later append cannot mistake the late reply for its own.
        let (mut stream, sent) = (std::mem::take(&mut self.appends), self.begin(&request));
        let reply = self.await_reply(sent, sent.at, stream.send(request, open)).await?;
        self.appends = stream;
        self.accept_reply(sent, reply).await
    }

    /// Returns checksums of the entries before an append, unless the follower has already acknowledged those. Equal log ids
    /// do not prove equal logs if a disk has gone back in time.
    fn checksums_before(&self, request: &pb::AppendRequest) -> Vec<pb::EntryChecksum> {
        let acknowledged = self.network.peer_clients.last_acknowledged(self.target, term_of(request));
        let unconfirmed = request.prev.filter(|prev| acknowledged.is_none_or(|it| it.index() < prev.index));
        unconfirmed.map(|prev| self.network.log.checksums_upto(prev.index)).unwrap_or_default()
    }

    /// Records an append. Call this just before it is sent.
    pub(super) fn begin(&self, request: &pb::AppendRequest) -> Sent {
        let term = term_of(request);
        if let Some(commit) = request.commit {
            self.network.read_leases.disclose(Position { term, index: commit.index });
        }
        Sent {
            at: Instant::now(),
            bytes: request.encoded_len(),
            term,
            prev: request.prev,
            last: end_of(request),
        }
    }

    /// Waits for a reply for as long as the transfer makes progress. `since` is when all earlier replies had arrived.
    pub(super) async fn await_reply(
        &self,
        sent: Sent,
        since: Instant,
        reply: impl Future<Output = Result<pb::AppendReply, Status>>,
    ) -> Result<pb::AppendReply, RPCError> {
        let storing = match sent.last == sent.prev {
            true => Duration::ZERO,
            false => SYNC_ALLOWANCE + Duration::from_secs_f64(sent.bytes as f64 / APPEND_STORE_BYTES_PER_SEC),
        };
        let (link, idle_max) = (self.client()?.link, self.answer_timeout() + storing);
        let outcome = match Mutant::AppendDeadlineFixed.is_on() {
            true => timeout_at(since + self.answer_timeout(), reply).await.ok(),
            false => link.unless_idle(since, idle_max, reply).await,
        };
        match outcome {
            Some(Ok(_)) => link.answered(sent.bytes),
            Some(Err(_)) => {}
            None => _ = link.channel.traffic.failures.fetch_add(1, Relaxed),
        }
        self.answered(RPCTypes::AppendEntries, idle_max, outcome)
    }

    /// Records what a reply says about the follower, and converts it for Raft. An acknowledgement is held back until
    /// every follower with a read lease has the same entries, or its lease has ended.
    pub(super) async fn accept_reply(
        &mut self,
        sent: Sent,
        reply: pb::AppendReply,
    ) -> Result<AppendResult, RPCError> {
        older_peers::check_follower(&reply).map_err(|error| unreachable(&error.to_string()))?;

        let Sent { at, term, prev, last, .. } = sent;
        self.record_promise(reply.promise_ms, at);
        self.network
            .peers
            .record(self.target, Observation::Answered(reply.health, reply.low_space.map(Into::into)));
        let result = codec::append_reply(reply, prev, last).map_err(garbled)?;
        if let Ok(Some(entry)) = result {
            self.network.peer_clients.record_acknowledged(self.target, term, entry);
            self.network.read_leases.pass_gate(self.target, Position { term, index: entry.index() }).await;
        }
        Ok(result)
    }
}

fn term_of(request: &pb::AppendRequest) -> u64 {
    request.vote.map_or(0, |vote| vote.term)
}

/// Returns the position of the last entry of an append, or the position that an empty append follows.
fn end_of(request: &pb::AppendRequest) -> Option<pb::LogId> {
    request.entries.last().map_or(request.prev, |entry| entry.id)
}
