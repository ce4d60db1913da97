//! `quorate.v1.Watch`: many watches on one gRPC stream.
//!
//! The client sets the pace: the next response is created when HTTP/2 flow control allows it. While the
//! client is not reading, the stream accepts no requests and polls none of its watches, so it holds only one
//! response and the bounded buffers of its watches. A large revision is sent in parts.
//!
//! The stream has no deadline. It ends when the client cancels it, when no watch is left and the client has
//! closed its side of the stream, or when the member stops.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::{self, AbortHandle, BoxFuture, FusedFuture, OptionFuture},
    stream::{self, BoxStream, SelectAll, abortable},
};
use quorate_common::pb::{
    convert,
    v1::{self, watch_request},
};
use quorate_node::{Node, RevisionLimit};
use quorate_store::state::Need;
use quorate_types::{Error, Header, Limit, Revision, Watch};
use quorate_watch::{Output, PROGRESS_INTERVAL_MIN, ProgressRequest};
use tokio::{
    sync::watch,
    time::{Instant, Sleep, sleep_until},
};
use tonic::{Request, Status, Streaming};

use crate::{
    Handlers, Messages, Reply,
    context::RpcContext,
    large::{Builder, encode},
};

/// The size limit per revision for a watch without `fragment`, where a revision must fit in one
/// response. gRPC clients accept 4 MiB per message by default.
const REVISION_LIMIT: RevisionLimit =
    RevisionLimit { name: Limit::UnfragmentedRevisionBytes, bytes: 4 << 20 };

/// Longer intervals of shared progress reports are shortened to this, so that they cannot overflow an `Instant`.
const SHARED_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

#[tonic::async_trait]
impl v1::watch_server::Watch for Handlers {
    type WatchStream = Messages<v1::WatchResponse>;

    async fn watch(&self, request: Request<Streaming<v1::WatchRequest>>) -> Reply<Self::WatchStream> {
        let (call, requests) = RpcContext::split(request)?;
        let builder = Builder::new(&self.node, call.memory());
        let watches = Multiplexer::new(self.node(&call), call, requests);
        let responses = stream::try_unfold(watches, |mut watches| async {
            Ok(watches.next().await?.map(|response| (response, watches)))
        });
        Ok(encode::streaming(builder, responses.boxed(), |response| response.events.len()))
    }
}

/// Serves all watches of one gRPC stream.
struct Multiplexer {
    node: Node,
    call: RpcContext,
    requests: stream::Fuse<Messages<v1::WatchRequest>>,
    outputs: SelectAll<BoxStream<'static, (u64, Result<Output, Error>)>>,
    watches: BTreeMap<u64, OpenWatch>,
    /// The last watch id that the member generated for the client.
    last_id: u64,
    /// Responses waiting to be sent.
    ready: VecDeque<v1::WatchResponse>,
    /// Completes when the member closes its watches.
    watches_closed: future::Fuse<BoxFuture<'static, ()>>,
    touch_alerts: watch::Receiver<()>,
    /// The timer of the next shared progress report, if a watch has asked for those.
    shared_report: Option<Pin<Box<Sleep>>>,
}

struct OpenWatch {
    progress: ProgressRequest,
    abort: AbortHandle,
    /// Whether the `created` response has been queued.
    created: bool,
    /// Whether the last progress report had `out_of_touch`.
    is_warned: bool,
    /// The watch's progress interval, if the stream's shared reports replace its own.
    shared_interval: Option<Duration>,
}

enum Event {
    Request(Result<v1::WatchRequest, Status>),
    RequestsEnded,
    Output(u64, Result<Output, Error>),
    TouchAlert,
    SharedReportDue,
    Stopping,
}

impl Multiplexer {
    fn new(node: Node, call: RpcContext, requests: Streaming<v1::WatchRequest>) -> Multiplexer {
        Multiplexer {
            watches_closed: node.watches_closed().boxed().fuse(),
            touch_alerts: node.touch_alerts(),
            node,
            call,
            requests: requests.boxed().fuse(),
            outputs: SelectAll::new(),
            watches: BTreeMap::new(),
            last_id: 0,
            ready: VecDeque::new(),
            shared_report: None,
        }
    }

    async fn next(&mut self) -> Result<Option<v1::WatchResponse>, Status> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Ok(Some(response));
            }
            if self.watches.is_empty() && self.watches_closed.is_terminated() {
                return Err(self.call.status(&Error::ShuttingDown));
            }
            if self.watches.is_empty() && self.requests.is_done() {
                return Ok(None);
            }
            match self.next_event().await {
                Event::Request(request) => self.handle(request?).await,
                Event::Output(id, output) => self.respond(id, output),
                Event::TouchAlert => self.report_touch(),
                Event::SharedReportDue => self.report_shared_progress(),
                Event::RequestsEnded | Event::Stopping => {}
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        tokio::select! {
            request = self.requests.next(), if !self.requests.is_done() => {
                request.map_or(Event::RequestsEnded, Event::Request)
            }
            Some((id, output)) = self.outputs.next() => Event::Output(id, output),
            Ok(()) = self.touch_alerts.changed() => Event::TouchAlert,
            Some(()) = OptionFuture::from(self.shared_report.as_mut()) => Event::SharedReportDue,
            () = &mut self.watches_closed, if !self.watches_closed.is_terminated() => Event::Stopping,
        }
    }

    async fn handle(&mut self, request: v1::WatchRequest) {
        match request.request {
            Some(watch_request::Request::Create(create)) => {
                let id = if create.watch_id == 0 { self.free_id() } else { create.watch_id };
                if let Err(error) = self.create(id, create).await {
                    self.refuse(id, &error, true);
                }
            }
            Some(watch_request::Request::Cancel(cancel)) => self.cancel(cancel.watch_id),
            Some(watch_request::Request::Progress(progress)) => self.request_progress(progress.watch_id),
            None => self.refuse(0, &Error::Invalid("the watch request is empty".into()), false),
        }
    }

    async fn create(&mut self, id: u64, create: v1::WatchCreate) -> Result<(), Error> {
        if self.watches.contains_key(&id) {
            return Err(Error::Invalid(format!(
                "the stream already has a watch with id {id}: choose another"
            )));
        }
        let limit = self.node.limits().watches_per_stream_max;
        if self.watches.len() >= limit {
            let what = "limits.watches_per_stream_max".to_owned();
            let retry_after = self.node.config().default_timeout;
            return Err(Error::Overloaded { what, limit: limit as u64, retry_after });
        }

        let revision_limit = (!create.fragment).then_some(REVISION_LIMIT);
        let is_shared = create.shared_progress;
        let mut watch = Watch::try_from(create)?;
        // An interval that is too short stays in the watch, which is then refused.
        let shared_interval =
            watch.progress_interval.take_if(|interval| is_shared && *interval >= PROGRESS_INTERVAL_MIN);

        self.node.authorize(Need::Read(&watch.keys), self.call.part_deadline()).await?;
        let (outputs, progress) = self.node.open_watch(watch, revision_limit)?;
        let (outputs, abort) = abortable(outputs);
        self.outputs.push(outputs.map(move |output| (id, output)).boxed());

        let watch = OpenWatch { progress, abort, created: false, is_warned: false, shared_interval };
        self.watches.insert(id, watch);
        if let Some(interval) = shared_interval {
            self.schedule_shared_report(interval);
        }
        Ok(())
    }

    fn free_id(&mut self) -> u64 {
        loop {
            self.last_id = self.last_id.wrapping_add(1).max(1);
            if !self.watches.contains_key(&self.last_id) {
                return self.last_id;
            }
        }
    }

    fn cancel(&mut self, id: u64) {
        match self.watches.remove(&id) {
            Some(watch) => {
                watch.abort.abort();
                self.ready.push_back(v1::WatchResponse { canceled: true, ..self.response(id) });
            }
            None => self.refuse(id, &unknown(id), false),
        }
    }

    fn request_progress(&mut self, id: u64) {
        match self.watches.get(&id) {
            Some(watch) => watch.progress.send(),
            None if id == 0 => self.watches.values().for_each(|watch| watch.progress.send()),
            None => self.refuse(id, &unknown(id), false),
        }
    }

    /// Tells each watch that this member has lost touch with its cluster, or is back, unless the watch knows.
    fn report_touch(&self) {
        let is_out_of_touch = self.node.is_out_of_touch();
        for watch in self.watches.values().filter(|watch| watch.is_warned != is_out_of_touch) {
            watch.progress.send();
        }
    }

    /// Makes sure that a shared progress report is sent within `interval`.
    fn schedule_shared_report(&mut self, interval: Duration) {
        let due = Instant::now() + interval.min(SHARED_INTERVAL_MAX);
        if self.shared_report.as_ref().is_none_or(|timer| due < timer.deadline()) {
            self.shared_report = Some(Box::pin(sleep_until(due)));
        }
    }

    /// Reports the progress of all idle watches that share their reports in one response, without waking them. The
    /// busy ones report by themselves, so that a watch that is catching up holds no other back.
    fn report_shared_progress(&mut self) {
        self.shared_report = None;
        let Some(interval) = self.watches.values().filter_map(|watch| watch.shared_interval).min() else {
            return;
        };
        self.schedule_shared_report(interval);

        // Read the revision first. A watch that is idle afterwards has sent every event up to it.
        let revision = self.node.dispatched_revision();
        let mut busy_watch_ids = Vec::new();
        for (id, watch) in &self.watches {
            if watch.shared_interval.is_some() && !watch.progress.is_idle() {
                watch.progress.send();
                busy_watch_ids.push(*id);
            }
        }

        self.ready.push_back(v1::WatchResponse {
            progress: true,
            out_of_touch: self.node.is_out_of_touch(),
            busy_watch_ids,
            ..self.response_at(0, revision, "")
        });
    }

    /// Queues the response for one output of a watch, unless the watch was cancelled.
    fn respond(&mut self, id: u64, output: Result<Output, Error>) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        let response = match output {
            Ok(Output::Created(revision)) => {
                watch.created = true;
                v1::WatchResponse { created: true, ..self.response_at(id, revision, self.call.id()) }
            }
            Ok(Output::Progress(revision)) => {
                let out_of_touch = self.node.is_out_of_touch();
                watch.is_warned = out_of_touch;
                v1::WatchResponse { progress: true, out_of_touch, ..self.response_at(id, revision, "") }
            }
            Ok(Output::Events { revision, events, more }) => {
                let events = events.into_iter().map(Into::into).collect();
                v1::WatchResponse { events, fragment: more, ..self.response_at(id, revision, "") }
            }
            Err(error) => {
                let created = watch.created;
                self.watches.remove(&id);
                let is_deleted = error.refusal().is_some() && self.node.is_caller_deleted();
                return self.refuse(id, &if is_deleted { Error::user_deleted() } else { error }, !created);
            }
        };
        self.ready.push_back(response);
    }

    /// Reports the error that ended a watch or refused a request. `first` is true if this is the
    /// watch's first response.
    fn refuse(&mut self, id: u64, error: &Error, first: bool) {
        if error.refusal().is_some() {
            self.call.log(error);
        }
        self.ready.push_back(v1::WatchResponse {
            created: first,
            canceled: true,
            cancel: Some(convert::error::detail(error, self.call.id())),
            cancel_message: error.to_string(),
            ..self.response(id)
        });
    }

    fn response(&self, id: u64) -> v1::WatchResponse {
        response(id, self.node.header(self.call.id()))
    }

    fn response_at(&self, id: u64, revision: Revision, request_id: &str) -> v1::WatchResponse {
        response(id, Header { revision, ..self.node.header(request_id) })
    }
}

fn unknown(id: u64) -> Error {
    Error::Invalid(format!("the stream has no watch with id {id}"))
}

fn response(id: u64, header: Header) -> v1::WatchResponse {
    v1::WatchResponse { header: Some(header.into()), watch_id: id, ..v1::WatchResponse::default() }
}
