//! `etcdserverpb.Watch`: many watches on one gRPC stream.
//!
//! As in [`quorate.v1.Watch`](crate::native::watch), the client sets the pace: a stream buffers one
//! response, and each of its watches has a bounded buffer. Create requests are acknowledged
//! immediately and in order, because clients match responses to requests by position.

mod batch;
mod progress;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{self, AbortHandle, BoxFuture, FusedFuture},
    stream::{self, BoxStream, FuturesUnordered, StreamFuture, abortable},
};
use quorate_common::pb::convert::{RequestKind, from_status};
use quorate_store::state::Need;
use quorate_types::{Error, KeyRange, Refusal, Revision, Watch};
use quorate_watch::ProgressRequest;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Request, Status, Streaming};

use self::{
    batch::{Item, batches},
    progress::Progress,
};
use super::{
    Etcd,
    call::EtcdCall,
    convert::key_range,
    error::{COMPACTED, EtcdError, WATCH_ID_TAKEN, WATCH_RANGE_EMPTY},
    pb::{self, WatchCreateRequest, watch_create_request::FilterType, watch_request::RequestUnion},
};
use crate::{
    Messages, Reply,
    large::{Builder, encode},
};

/// The id in the response to a rejected request, and in a progress report about all watches.
const NO_ID: i64 = -1;

/// The delay before a watch that is still catching up is asked for its progress again.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// How often to recheck a watch that cannot answer a progress request yet, because this member has not
/// reached its start revision.
const BEHIND_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl pb::watch_server::Watch for Etcd {
    type WatchStream = Messages<pb::WatchResponse>;

    async fn watch(&self, request: Request<Streaming<pb::WatchRequest>>) -> Reply<Self::WatchStream> {
        let (call, requests) = EtcdCall::begin(request)?;
        let builder = Builder::new(&self.node, call.context.memory());

        let watches = Multiplexer::new(self.clone(), call, requests.boxed());
        let responses = stream::try_unfold(watches, |mut watches| async {
            Ok(watches.next().await?.map(|response| (response, watches)))
        });
        Ok(encode::streaming(builder, responses.boxed(), |response| response.events.len()))
    }
}

/// The items of one watch, each with the id of the watch.
type Outputs = BoxStream<'static, (i64, Result<Item, Error>)>;

/// Serves all watches of one gRPC stream.
struct Multiplexer {
    etcd: Etcd,
    call: EtcdCall,
    requests: stream::Fuse<Messages<pb::WatchRequest>>,
    outputs: FuturesUnordered<StreamFuture<Outputs>>,
    /// The watch that has kept its turn and must send the next item. Meanwhile it is not in `outputs`.
    turn: Option<Outputs>,
    watches: BTreeMap<i64, OpenWatch>,
    /// The next id to try when the client lets the member choose a watch id.
    next_id: i64,
    /// Responses waiting to be sent.
    ready: VecDeque<pb::WatchResponse>,
    progress: Progress,
    ask_again_at: Option<Instant>,
    /// Completes when the member closes its watches, or when it has lost the leader that the call needs.
    ended: future::Fuse<BoxFuture<'static, Error>>,
}

struct OpenWatch {
    progress: ProgressRequest,
    abort: AbortHandle,
}

enum Next {
    Request(Result<pb::WatchRequest, Status>),
    /// The request stream or a watch's output stream has ended.
    Nothing,
    AskAgain,
    Output(i64, Result<Item, Error>),
    Ended(Error),
}

impl Multiplexer {
    fn new(etcd: Etcd, call: EtcdCall, requests: Messages<pb::WatchRequest>) -> Multiplexer {
        let leader_lost = etcd.leader_lost(&call);
        let closed = etcd.node.watches_closed();
        let node = etcd.node.clone();
        let ended = async move {
            tokio::select! {
                () = closed => Error::ShuttingDown,
                () = leader_lost => Error::NoLeader,
                Err(sick) = node.unless_stuck(std::future::pending::<Result<(), _>>()) => sick,
            }
        };

        Multiplexer {
            etcd,
            call,
            requests: requests.fuse(),
            outputs: FuturesUnordered::new(),
            turn: None,
            watches: BTreeMap::new(),
            next_id: 0,
            ready: VecDeque::new(),
            progress: Progress::default(),
            ask_again_at: None,
            ended: ended.boxed().fuse(),
        }
    }

    async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        loop {
            // Send what is ready before anything more is read, so that the client sets the pace.
            if let Some(response) = self.ready.pop_front() {
                return Ok(Some(response));
            }
            if self.watches.is_empty() && self.requests.is_done() {
                return Ok(None);
            }

            match self.next_event().await {
                Next::Request(request) => {
                    let request = request.map_err(|status| self.unreadable(status))?;
                    self.handle(request).await?;
                }
                Next::Output(id, output) => self.respond(id, output)?,
                Next::Ended(error) => return Err(self.failure(error)),
                Next::AskAgain => self.ask_again(),
                Next::Nothing => {}
            }
        }
    }

    /// Returns the status that ends the stream.
    fn failure(&self, error: Error) -> Status {
        self.call.status(EtcdError::from(error).resumable())
    }

    /// Converts the reason for which a request could not be read, if the client should resume its watches.
    fn unreadable(&self, status: Status) -> Status {
        match from_status(&status, "", RequestKind::Read) {
            error @ (Error::Overloaded { .. } | Error::Deadline { .. }) => self.failure(error),
            _ => status,
        }
    }

    async fn next_event(&mut self) -> Next {
        if let Some(mut outputs) = self.turn.take() {
            return self.output(outputs.next().await, outputs);
        }

        let ask_again = future::OptionFuture::from(self.ask_again_at.map(sleep_until));
        tokio::select! {
            request = self.requests.next(), if !self.requests.is_done() => {
                request.map_or(Next::Nothing, Next::Request)
            }
            Some((output, outputs)) = self.outputs.next() => self.output(output, outputs),
            Some(()) = ask_again => Next::AskAgain,
            error = &mut self.ended, if !self.ended.is_terminated() => Next::Ended(error),
        }
    }

    /// Wraps a watch's item in a [`Next`], and puts the watch back so that it is polled again.
    fn output(&mut self, output: Option<(i64, Result<Item, Error>)>, outputs: Outputs) -> Next {
        let Some((id, item)) = output else { return Next::Nothing };
        match item {
            Ok(Item::Events { keeps_turn: true, .. }) => self.turn = Some(outputs),
            _ => self.outputs.push(outputs.into_future()),
        }
        Next::Output(id, item)
    }

    /// Schedules another progress poll if a progress request is still waiting for this watch.
    fn ask_later(&mut self, id: i64) {
        if self.progress.awaits(id) {
            self.ask_again_at.get_or_insert_with(|| Instant::now() + ASK_AGAIN_AFTER);
        }
    }

    fn ask_again(&mut self) {
        self.ask_again_at = None;
        let present = self.etcd.header().revision as Revision;
        for (id, floor) in self.progress.catching_up() {
            match self.watches.get(&id) {
                Some(watch) if floor <= present => watch.progress.send(),
                _ => self.ask_again_at = Some(Instant::now() + BEHIND_CHECK_INTERVAL),
            }
        }
    }

    async fn handle(&mut self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let response = self.create(create).await?;
                self.ready.push_back(response);
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress.request(self.watches.keys().copied());
                for watch in self.watches.values() {
                    watch.progress.send();
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Creates a watch or rejects it, and returns the response.
    ///
    /// # Errors
    /// Ends the stream if this member is starting or stopping. Clients retry after a stream error, whereas
    /// they treat a rejected watch as final.
    async fn create(&mut self, create: WatchCreateRequest) -> Result<pb::WatchResponse, Status> {
        if create.start_revision < 0 {
            return Ok(self.rejection(&COMPACTED.text));
        }
        let keys = watched_keys(&create);
        if keys.is_empty() {
            return Ok(self.rejection(WATCH_RANGE_EMPTY));
        }

        let node = self.etcd.node(&self.call);
        let deadline = self.call.context.part_deadline();
        match node.authorize(Need::Read(&keys), deadline).await {
            Ok(()) => {}
            Err(error) if error.refusal().is_some() => return Ok(self.rejection(&self.refusal_reason(error))),
            Err(error) => return Err(self.resumed_after(error)),
        }

        let Some(id) = self.id_for(create.watch_id) else { return Ok(self.rejection(WATCH_ID_TAKEN)) };

        // Read the revision once, so that a watch without a start begins exactly after the one in the response.
        let present = self.etcd.header().revision as Revision;
        match self.open(id, &create, keys, present) {
            Ok(()) => {}
            Err(error @ (Error::NotReady(_) | Error::ShuttingDown | Error::Stopped(_))) => {
                return Err(self.failure(error));
            }
            Err(error) => return Ok(self.rejection(&EtcdError::from(error).text)),
        }

        let floor = present.max((create.start_revision as Revision).saturating_sub(1));
        self.progress.created(id, floor);
        self.ask_later(id);

        Ok(pb::WatchResponse { created: true, ..self.response_at(id, present) })
    }

    /// Formats a refusal as Go prints a status, which is how etcd's clients recognize it.
    fn refusal_reason(&self, error: Error) -> String {
        let status = self.call.status(error);
        format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
    }

    /// Returns a status after which the client opens a new stream, with a new login, and resumes its watches.
    fn resumed_after(&self, error: Error) -> Status {
        self.call.status(EtcdError { code: Code::Unavailable, ..error.into() })
    }

    fn rejection(&self, reason: &str) -> pb::WatchResponse {
        pb::WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..self.response(NO_ID)
        }
    }

    /// Opens a watch. Without an explicit start revision, it begins after `present`, the revision
    /// in the response header.
    fn open(
        &mut self,
        id: i64,
        create: &WatchCreateRequest,
        keys: KeyRange,
        present: Revision,
    ) -> Result<(), Error> {
        let limit = self.etcd.node.limits().watches_per_stream_max;
        if self.watches.len() >= limit {
            let what = "limits.watches_per_stream_max".to_owned();
            return Err(Error::Overloaded { what, limit: limit as u64, retry_after: Duration::ZERO });
        }

        let start_revision =
            if create.start_revision == 0 { present + 1 } else { create.start_revision as u64 };
        let progress_interval = self.etcd.node.config().watch_progress_interval;
        let watch = Watch {
            start_revision,
            no_put: create.filters().any(|filter| filter == FilterType::Noput),
            no_delete: create.filters().any(|filter| filter == FilterType::Nodelete),
            prev_kv: create.prev_kv,
            progress_interval: create.progress_notify.then_some(progress_interval),
            ..Watch::new(keys)
        };

        // Even without `fragment`, a very large revision comes in fragments. etcd's Go client joins them, and other
        // clients get the events in several responses.
        let whole_bytes_max = (!create.fragment).then(|| self.etcd.node.preferred_revision_bytes());
        let (outputs, progress) = self.etcd.node(&self.call).open_watch_in_parts(watch, whole_bytes_max)?;

        let (batches, abort) = abortable(batches(outputs, create.fragment));
        self.outputs.push(batches.map(move |batch| (id, batch)).boxed().into_future());
        self.watches.insert(id, OpenWatch { progress, abort });
        Ok(())
    }

    /// Returns the id of a new watch, or `None` if the client has chosen one that is in use. If `chosen` is
    /// 0, the member picks the id.
    fn id_for(&mut self, chosen: i64) -> Option<i64> {
        if chosen != 0 {
            return (!self.watches.contains_key(&chosen)).then_some(chosen);
        }

        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        let id = self.next_id;
        self.next_id += 1;
        Some(id)
    }

    /// Cancels a watch. The client gets no response if the watch does not exist.
    fn cancel(&mut self, id: i64) {
        let Some(watch) = self.watches.remove(&id) else { return };
        watch.abort.abort();
        self.ready.push_back(pb::WatchResponse { canceled: true, ..self.response(id) });
        self.removed(id);
    }

    fn removed(&mut self, id: i64) {
        let reports = self.progress.removed(id);
        self.report(reports);
    }

    /// Queues the response for one output of a watch, unless the watch was cancelled.
    ///
    /// # Errors
    /// Ends the stream if this member cannot continue, so that the client fails over to another member.
    fn respond(&mut self, id: i64, output: Result<Item, Error>) -> Result<(), Status> {
        if !self.watches.contains_key(&id) {
            return Ok(());
        }

        match output {
            Ok(Item::Progress(revision)) => {
                let reports = self.progress.reached(id, revision);
                self.report(reports);
                self.ask_later(id);
            }
            Ok(Item::Events { events, revision, complete_until, fragment, .. }) => {
                self.progress.sent(id, complete_until, revision);
                let events = events.into_iter().map(Into::into).collect();
                self.ready.push_back(pb::WatchResponse {
                    events,
                    fragment,
                    ..self.response_at(id, revision)
                });
            }
            Err(Error::Compacted { compacted, .. }) => {
                let response =
                    pb::WatchResponse { compact_revision: compacted as i64, ..self.response_at(id, 0) };
                self.end(id, response);
            }
            Err(error) if error.refusal().is_some_and(Refusal::needs_login) => {
                return Err(self.resumed_after(error));
            }
            Err(error) if error.refusal().is_some() => {
                let cancel_reason = self.refusal_reason(error);
                self.end(id, pb::WatchResponse { cancel_reason, ..self.response(id) });
            }
            Err(error) => return Err(self.failure(error)),
        }
        Ok(())
    }

    fn end(&mut self, id: i64, response: pb::WatchResponse) {
        self.watches.remove(&id);
        self.ready.push_back(pb::WatchResponse { canceled: true, ..response });
        self.removed(id);
    }

    /// Queues progress reports. Each is a watch id, or [`NO_ID`] for all watches, and a revision.
    fn report(&mut self, reports: Vec<(i64, Revision)>) {
        for (id, revision) in reports {
            let response = self.response_at(id, revision);
            self.ready.push_back(response);
        }
    }

    fn response(&self, id: i64) -> pb::WatchResponse {
        pb::WatchResponse { header: Some(self.etcd.header()), watch_id: id, ..Default::default() }
    }

    fn response_at(&self, id: i64, revision: Revision) -> pb::WatchResponse {
        let header = Some(pb::ResponseHeader { revision: revision as i64, ..self.etcd.header() });
        pb::WatchResponse { header, watch_id: id, ..Default::default() }
    }
}

/// Returns the watched range. An empty key stands for the lowest possible key.
fn watched_keys(create: &WatchCreateRequest) -> KeyRange {
    let key = if create.key.is_empty() { "\0".into() } else { create.key.clone() };
    key_range(key, create.range_end.clone())
}
