//! The calls behind the commands that show the history.

use std::time::Duration;

use futures::{
    Stream, StreamExt,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use quorate_types::{CallOptions, Error, Route};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::scan::{read_first, without_deadline};
use crate::{
    Client,
    call::{pace::Work, retry::Kind},
    connection::{pipeline::Transport, services::ANSWER_BYTES_MAX},
    pb::v1::{self, history_client::HistoryClient, watch_client::WatchClient, watch_request},
};

/// How long the leader is given to tell its times, before any member is asked for fewer. The address that it advertises
/// may be out of reach.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The responses of one watch, as its member sends them.
type Responses = BoxStream<'static, Result<v1::WatchResponse, Error>>;

impl Client {
    /// Asks the leader directly. A route would prefer any member that is already connected.
    async fn times_of_leader(&self, options: CallOptions) -> Option<v1::TimesResponse> {
        let timeout = options.timeout.map_or(LEADER_TIMEOUT, |timeout| timeout.min(LEADER_TIMEOUT));
        let options = CallOptions { timeout: Some(timeout), ..options };
        if self.view().of_leader().next().is_none() {
            self.members(options.clone()).await.ok()?;
        }
        let leader = self.view().of_leader().find(|it| it.state.down_until().is_none())?.address.clone();

        let plan = self.plan(Kind::Read, Route::Leader, options).ok()?;
        let times = self.call_member(&plan, &leader, v1::TimesRequest {}, &send_times).await.ok()?;
        self.view().learn_cluster(&leader, times.header.as_ref()?.cluster_id).ok()?;
        Some(times)
    }
}

async fn send_times(
    to: Transport,
    request: Request<v1::TimesRequest>,
) -> Result<Response<v1::TimesResponse>, Status> {
    HistoryClient::new(to.channel).times(request).await
}

/// Returns the requests of a stream with one watch. They end when the sender of `prompts` is dropped.
fn requests(create: v1::WatchCreate, prompts: watch::Receiver<()>) -> impl Stream<Item = v1::WatchRequest> {
    let progress = stream::unfold(prompts, |mut prompts| async {
        prompts.changed().await.ok()?;
        Some((watch_request::Request::Progress(v1::WatchProgress::default()), prompts))
    });

    let create = stream::once(ready(watch_request::Request::Create(create)));
    create.chain(progress).map(|request| v1::WatchRequest { request: Some(request) })
}

// For `quorate history` and `quorate undo`.
#[doc(hidden)]
impl Client {
    /// Sends `History.Times`, to the leader if possible.
    ///
    /// # Errors
    /// Fails if no member answers within the deadline.
    pub fn times(&self, options: CallOptions) -> BoxFuture<'_, Result<v1::TimesResponse, Error>> {
        self.in_task(move |client| async move {
            if let Some(times) = client.times_of_leader(options.clone()).await {
                return Ok(times);
            }

            let plan = client.plan(Kind::Read, Route::Any, options)?.doing(Work::Local);
            Ok(client.call(&plan, || v1::TimesRequest {}, send_times).await?.message)
        })
    }

    /// Starts a watch on a stream of its own. Unlike [`Client::watch`], it does not join the
    /// fragments of a revision in memory, and does not resume. Each change of `prompts` asks for its progress. The
    /// timeout limits the wait for each response.
    ///
    /// # Errors
    /// Fails if no member answers within the deadline. A member refuses the watch in its first response.
    pub fn watch_fragments(
        &self,
        create: v1::WatchCreate,
        prompts: watch::Receiver<()>,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<Responses, Error>> {
        self.in_task(move |client| async move {
            let response_timeout = options.timeout.unwrap_or(client.inner.settings.timeout);
            let plan = client.plan(Kind::Read, Route::Leader, options)?.doing(Work::Local);
            let send = |to: Transport, request: Request<v1::WatchCreate>| {
                let request = without_deadline(request).map(|create| requests(create, prompts.clone()));
                let mut service = WatchClient::new(to.channel).max_decoding_message_size(ANSWER_BYTES_MAX);
                async move { read_first(service.watch(request).await?).await }
            };

            let answered = client.call(&plan, || create.clone(), send).await?;
            let (first, rest) = answered.split_first("watch", response_timeout)?;
            Ok(stream::once(ready(Ok(first))).chain(rest.into_chunks()).boxed())
        })
    }
}
