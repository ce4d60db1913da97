//! Keeps several appends on their way to a distant follower, so that a write does not wait for the previous one.
//!
//! A nearby follower gets one append at a time. Entries gather meanwhile, and large batches cost less CPU. After a
//! failure, a distant follower also gets single appends, until one of them has succeeded.

use std::{collections::VecDeque, time::Duration};

use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream, Fuse},
};
use openraft::{errors::NetworkError, raft::AppendError};
use tokio::time::{Instant, sleep_until};

use super::{PeerNetwork, append::Sent};
use crate::{
    overlap,
    request_stream::{IN_FLIGHT_MAX, Open},
    types::{AppendEntriesRequest, AppendResult, RPCError},
    wire as pb,
};

/// The pipeline's depth is the round trip divided by this duration, up to `IN_FLIGHT_MAX`. For example, a round trip
/// of 20 ms allows 20 appends in flight.
const ROUND_TRIP_PER_APPEND: Duration = Duration::from_millis(1);

/// No further append is sent while this many bytes await their replies. That is enough to fill the largest flow
/// control window of `link`.
const BYTES_MAX: usize = 2 << 20;

/// Sends `appends` to a follower, and returns its replies in order. An append that is sent as a commit notice gets no
/// reply. The stream ends after the first error or rejection.
pub fn replicate<'a>(
    peer: &'a mut PeerNetwork,
    appends: impl Stream<Item = AppendEntriesRequest> + Send + Unpin + 'a,
) -> BoxStream<'a, Result<AppendResult, RPCError>> {
    let pipeline = Pipeline {
        peer,
        appends: appends.fuse(),
        in_flight: VecDeque::new(),
        stream: None,
        has_sent_entries: false,
    };
    let replies = stream::unfold(Some(pipeline), |pipeline| async {
        let mut pipeline = pipeline?;
        let reply = pipeline.next_reply().await?;
        let rest = matches!(reply, Ok(Ok(_))).then_some(pipeline);
        Some((reply, rest))
    });
    replies.boxed()
}

type AppendStream = Open<pb::AppendRequest, pb::AppendReply>;

struct Pipeline<'a, S> {
    peer: &'a mut PeerNetwork,
    appends: Fuse<S>,
    in_flight: VecDeque<Sent>,
    /// Taken from `peer` while appends are in flight. If the pipeline is dropped, their replies are dropped too.
    stream: Option<AppendStream>,
    /// Notices are sent only after entries, because Raft backs off if it sees unanswered appends and no progress.
    has_sent_entries: bool,
}

impl<S: Stream<Item = AppendEntriesRequest> + Unpin> Pipeline<'_, S> {
    async fn next_reply(&mut self) -> Option<Result<AppendResult, RPCError>> {
        let (stream, first) = match self.stream.take() {
            Some(stream) => (stream, None),
            None => {
                let append = self.next_to_be_answered().await?;
                match self.take_stream_for(&append) {
                    Some(stream) => (stream, Some(append)),
                    None => return Some(self.peer.replicate(append).await),
                }
            }
        };
        // Every failure of a pipelined append is reported as a network error. Raft then retries at once, with a
        // single append on a new stream, which reveals the real cause. A conflict is reported in the same way,
        // because Raft would conclude from it that the follower has lost entries that it has just acknowledged.
        Some(match self.exchange(stream, first).await {
            Err(error) => Err(interrupted(error)),
            Ok(Err(conflict @ AppendError::Conflict { .. })) => Err(interrupted(conflict)),
            reply => reply,
        })
    }

    /// Returns the next append that needs a reply. Those before it are sent as notices.
    async fn next_to_be_answered(&mut self) -> Option<AppendEntriesRequest> {
        loop {
            let append = self.appends.next().await?;
            if !(self.has_sent_entries && self.peer.send_as_notice(&append)) {
                self.has_sent_entries |= !append.entries.is_empty();
                return Some(append);
            }
        }
    }

    /// Returns the stream if further appends may follow this one before it is answered.
    fn take_stream_for(&mut self, append: &AppendEntriesRequest) -> Option<AppendStream> {
        if self.peer.sent_upto != append.prev_log_id || self.peer.round_trip() < overlap::DISTANT {
            return None;
        }
        self.peer.sent_upto.take()?;
        self.peer.appends.open.take()
    }

    /// Sends `next`, and the appends that follow it, until the oldest one in flight is answered.
    async fn exchange(
        &mut self,
        mut stream: AppendStream,
        mut next: Option<AppendEntriesRequest>,
    ) -> Result<AppendResult, RPCError> {
        let since = Instant::now();
        let (sent, reply) = loop {
            if let Some(append) = next {
                let request = self.peer.encode(append)?;
                self.in_flight.push_back(self.peer.begin(&request));
                stream.push(request).map_err(interrupted)?;
            }
            let (oldest, turn) = (self.in_flight[0], self.next_turn());
            let next_append = async {
                if turn? > Instant::now() {
                    sleep_until(turn?).await;
                }
                self.appends.next().await
            };
            tokio::select! {
                biased;
                Some(append) = next_append => next = Some(append),
                reply = self.peer.await_reply(oldest, since, stream.answer()) => break (oldest, reply?),
            }
        };
        self.in_flight.pop_front();
        let result = self.peer.accept_reply(sent, reply).await?;
        match result {
            Ok(stored) if self.in_flight.is_empty() => {
                (self.peer.appends.open, self.peer.sent_upto) = (Some(stream), stored)
            }
            _ => self.stream = Some(stream),
        }
        Ok(result)
    }

    /// How many appends may be in flight.
    fn depth(&self) -> usize {
        IN_FLIGHT_MAX.min(self.peer.round_trip().div_duration_f64(ROUND_TRIP_PER_APPEND) as usize)
    }

    /// When the next append may be sent, or `None` if it must wait for a reply.
    fn next_turn(&self) -> Option<Instant> {
        if self.in_flight.iter().map(|sent| sent.bytes).sum::<usize>() >= BYTES_MAX {
            return None;
        }
        let pause = overlap::pause(self.in_flight.len(), self.depth(), self.peer.round_trip())?;
        Some(self.in_flight.back()?.at + pause)
    }
}

fn interrupted(cause: impl ToString) -> RPCError {
    RPCError::Network(NetworkError::from_string(cause))
}
