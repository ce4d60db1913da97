//! The stream to a single member, shared by all of a client's watches.

use std::{
    collections::BTreeMap,
    future::pending,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::pb::convert::{self, RequestKind};
use quorate_types::{CallOptions, Error, Route};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::mailbox::{Interruption, Mailbox};
use crate::{
    Client, Inner,
    call::{
        Attempts,
        pace::Work,
        retry::Kind,
        silence::{PendingAnswer, not_responding},
    },
    connection::{
        Connection, not_connected,
        services::ANSWER_BYTES_MAX,
        token::{Token, request_with},
    },
    pb::v1::{self, watch_client::WatchClient, watch_request},
};

/// The maximum number of requests that are queued for the member. New watches wait for a slot.
const REQUESTS_MAX: usize = 64;

/// How long a stream may be idle before its member is sent a progress request.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of unanswered progress requests after which the stream is abandoned, even if its member is not silent.
const PROGRESS_REQUESTS_MAX: u32 = 2;

/// How long a new stream is kept even if its member has lost contact with the cluster. If all members have
/// lost contact, this keeps the watches from constantly hopping between them.
const ISOLATION_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A stream without watches is closed after this many [`IDLE_INTERVAL`] intervals.
const IDLE_INTERVALS_MAX: u32 = 5;

/// How long a failure to open a stream is cached, so that the other watches do not each repeat the attempt.
const FAILURE_CACHE_TTL: Duration = Duration::from_millis(20);

/// The client's most recently opened stream, or the time and cause of the failure to open it.
pub(crate) type SharedStream = Option<Result<Arc<MemberStream>, (Instant, Error)>>;

/// A stream to one member.
pub(crate) struct MemberStream {
    connection: Arc<Connection>,
    /// The token that the stream was opened with, and that counts for all its watches.
    token: Option<Token>,
    opened: Instant,
    requests: mpsc::Sender<v1::WatchRequest>,
    watches: Mutex<Watches>,
    /// Notified when the member begins to owe a response.
    asked: Notify,
    /// Notified when the watches have left, so that the member need not keep the stream.
    left: Notify,
}

#[derive(Default)]
struct Watches {
    mailboxes: BTreeMap<u64, Arc<Mailbox>>,
    last_id: u64,
    /// When the first request since the last response was sent.
    asked_at: Option<Instant>,
    /// The error that closed the stream, or `None` while it is open.
    ended: Option<Error>,
}

impl Client {
    /// Returns the current stream, or opens one to the next member.
    pub(super) async fn watch_stream(&self) -> Result<Arc<MemberStream>, Error> {
        let mut shared = self.inner.watch_stream.lock().await;
        match &*shared {
            Some(Ok(stream)) if stream.watches.lock().ended.is_none() => return Ok(stream.clone()),
            Some(Err((at, error))) if at.elapsed() < FAILURE_CACHE_TTL => return Err(error.clone()),
            _ => {}
        }
        self.refresh_if_old();
        let plan = self.plan(Kind::Read, Route::Any, CallOptions::default())?;
        let token = self.token_by(plan.deadline).await?;
        // Connecting gets half of the remaining time. It must fail before the caller's wait for the watch to start
        // times out, or the caller would see a bare timeout instead of the connection error.
        let options = CallOptions { timeout: Some(plan.remaining() / 2), ..CallOptions::default() };
        let plan = self.plan(Kind::Read, Route::Any, options)?;
        let opened = match self.reach(&plan, &mut Attempts::default(), token.as_ref()).await {
            Ok(connection) => match self.open_watch_stream(&connection, token.clone()).await {
                // This failure is not cached, because the next attempt has a new token.
                Err(error)
                    if self.inner.tokens.discard_after(&error, &connection.address, token.as_ref()) =>
                {
                    return Err(error);
                }
                Err(error) => {
                    self.view().learn_error(&connection.address, &error, Instant::now());
                    Err(self.unless_stray(&connection.address, error))
                }
                opened => opened,
            },
            Err(error) => Err(error),
        };
        *shared = Some(opened.clone().map_err(|error| (Instant::now(), error)));
        opened
    }

    async fn open_watch_stream(
        &self,
        connection: &Arc<Connection>,
        token: Option<Token>,
    ) -> Result<Arc<MemberStream>, Error> {
        let limit = self.inner.settings.connect_timeout;
        let endpoint = &connection.address;
        let cluster = self.view().cluster();
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let mut service =
            WatchClient::new(connection.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let request = request_with(token.as_ref(), cluster, ReceiverStream::new(requests));

        let silence = self.until_watch_is_silent(connection, token.as_ref(), Instant::now());
        let opened = tokio::select! {
            biased;
            opened = timeout(limit, service.watch(request)) => opened,
            () = silence, if self.inner.has_several_endpoints => {
                self.disconnect(connection);
                return Err(not_responding(endpoint));
            }
        };

        let opened = match opened {
            Ok(opened) => opened.map_err(|status| convert::from_status(&status, endpoint, RequestKind::Read)),
            Err(_) => {
                let why = format!("connected, but no answer within {} ms", limit.as_millis());
                Err(not_connected(endpoint, why))
            }
        };
        if opened.as_ref().is_err_and(|error| error.refusal().is_none()) {
            self.disconnect(connection);
        }
        let responses = opened?.into_inner();

        let stream = Arc::new(MemberStream {
            connection: connection.clone(),
            token,
            opened: Instant::now(),
            requests: sender,
            watches: Mutex::default(),
            asked: Notify::new(),
            left: Notify::new(),
        });
        tokio::spawn(receive(Arc::downgrade(&self.inner), stream.clone(), responses));
        Ok(stream)
    }

    /// Resolves when a member that has owed a watch stream a response `since` that time is silent, and records that.
    async fn until_watch_is_silent(
        &self,
        connection: &Arc<Connection>,
        token: Option<&Token>,
        since: Instant,
    ) {
        let awaited =
            PendingAnswer { connection: connection.clone(), token: token.cloned(), work: Work::Watch, since };
        if let Some(suspicion) = self.until_silent(awaited).await {
            self.confirm_silence(suspicion);
        }
    }
}

/// Delivers responses to the watches until the stream is lost or idle, or the client is dropped.
async fn receive(
    client: Weak<Inner>,
    stream: Arc<MemberStream>,
    mut responses: Streaming<v1::WatchResponse>,
) {
    let mut overtaken = pin!(stream.until_overtaken(&client));
    let mut silent_intervals = 0;
    let error = loop {
        let received = tokio::select! {
            biased;
            () = stream.left.notified() => return,
            received = timeout(IDLE_INTERVAL, responses.message()) => received,
            () = &mut overtaken => return stream.end(&not_responding(&stream.connection.address)),
            () = stream.until_unanswered(&client) => return stream.end(&not_responding(&stream.connection.address)),
        };

        match received {
            Ok(Ok(Some(response))) => {
                silent_intervals = 0;
                let Some(client) = client.upgrade().map(|inner| Client { inner }) else { return };
                client.refresh_if_old();
                if let Err(error) = stream.deliver(&client, response) {
                    break error;
                }
            }
            Ok(Ok(None)) => break stream.connection_error("the stream has ended"),
            Ok(Err(status)) => {
                break convert::from_status(&status, &stream.connection.address, RequestKind::Read);
            }
            Err(_) => {
                silent_intervals += 1;
                match stream.check_silence(silent_intervals) {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => break error,
                }
            }
        }
    };
    tracing::debug!(endpoint = stream.connection.address, %error, "the watch stream was lost");
    let Some(client) = client.upgrade().map(|inner| Client { inner }) else { return };
    stream.abandon(&client, &error);
}

/// Returns the client if silence may move its watches. A single endpoint keeps them at its member.
fn with_choice(client: &Weak<Inner>) -> Option<Client> {
    client.upgrade().filter(|inner| inner.has_several_endpoints).map(|inner| Client { inner })
}

impl MemberStream {
    /// Resolves when a call has found this stream's member silent.
    async fn until_overtaken(&self, client: &Weak<Inner>) {
        let Some(found_silent) = with_choice(client).map(|client| client.inner.found_silent.clone()) else {
            return pending().await;
        };

        let is_overtaken = |inner: Arc<Inner>| {
            inner.view.lock().endpoint(&self.connection.address).state.is_overtaken_since(self.opened)
        };
        loop {
            let news = found_silent.notified();
            if client.upgrade().is_some_and(is_overtaken) {
                return;
            }
            news.await;
        }
    }

    /// Resolves when the member owes this stream a response, and is silent.
    async fn until_unanswered(&self, client: &Weak<Inner>) {
        let since = loop {
            if let Some(asked_at) = self.watches.lock().asked_at {
                break asked_at;
            }
            self.asked.notified().await;
        };
        let Some(client) = with_choice(client) else { return pending().await };

        client.until_watch_is_silent(&self.connection, self.token.as_ref(), since).await;
    }

    fn expect_response(&self) {
        self.watches.lock().asked_at.get_or_insert_with(Instant::now);
        self.asked.notify_one();
    }

    /// Starts a watch.
    ///
    /// # Errors
    /// Fails if the stream is closed.
    pub async fn subscribe(self: Arc<Self>, create: v1::WatchCreate) -> Result<Subscription, Error> {
        let mailbox = Arc::new(Mailbox::default());
        let id = {
            let mut watches = self.watches.lock();
            if let Some(error) = &watches.ended {
                return Err(error.clone());
            }
            watches.last_id += 1;
            let id = watches.last_id;
            watches.mailboxes.insert(id, mailbox.clone());
            id
        };
        self.expect_response();
        let subscription = Subscription { stream: self, id, mailbox };
        let create = watch_request::Request::Create(v1::WatchCreate { watch_id: id, ..create });
        let request = v1::WatchRequest { request: Some(create) };
        let sent = subscription.stream.requests.send(request).await;
        sent.map_err(|_| subscription.stream.connection_error("the stream has ended"))?;
        Ok(subscription)
    }

    /// Delivers a response to its watch. If the mailbox is full or gone, the watch is cancelled on the
    /// member.
    ///
    /// # Errors
    /// `WrongCluster` if the member belongs to another cluster; `NotReady` if the member has lost contact
    /// with the cluster and therefore cannot send new events.
    fn deliver(&self, client: &Client, response: v1::WatchResponse) -> Result<(), Error> {
        let id = response.watch_id;
        if let Some(header) = response.header.as_ref().filter(|_| response.created) {
            let mut view = client.view();
            view.learn_cluster(&self.connection.address, header.cluster_id)?;
            view.learn_member(&self.connection.address, header.member_id);
        }
        if response.out_of_touch && self.opened.elapsed() >= ISOLATION_GRACE_PERIOD {
            return Err(Error::NotReady("it has lost contact with the other members".to_owned()));
        }
        let is_cancelled = response.canceled;
        let mut watches = self.watches.lock();
        watches.asked_at = None;
        let accepted = watches.mailboxes.get(&id).is_some_and(|mailbox| mailbox.push(response));
        if is_cancelled || !accepted {
            watches.mailboxes.remove(&id);
        }
        drop(watches);
        if !is_cancelled && !accepted {
            self.cancel(id);
        }
        Ok(())
    }

    /// Requests progress after another [`IDLE_INTERVAL`] without a response. Returns false if the
    /// stream was closed because it has had no watches for a while.
    ///
    /// # Errors
    /// `Connection` if the member did not answer earlier requests.
    fn check_silence(&self, silent_intervals: u32) -> Result<bool, Error> {
        let mut watches = self.watches.lock();
        let Some(id) = watches.mailboxes.keys().next().copied() else {
            let is_idle = silent_intervals >= IDLE_INTERVALS_MAX;
            if is_idle {
                watches.ended = Some(self.connection_error("the stream was idle"));
            }
            return Ok(!is_idle);
        };
        drop(watches);
        if silent_intervals > PROGRESS_REQUESTS_MAX {
            return Err(not_responding(&self.connection.address));
        }
        self.request_progress(id);
        Ok(true)
    }

    /// Asks for the progress of a watch. If the queue is full, the request is skipped, and the caller asks again later.
    fn request_progress(&self, id: u64) {
        self.expect_response();
        let progress = watch_request::Request::Progress(v1::WatchProgress { watch_id: id });
        let _ = self.requests.try_send(v1::WatchRequest { request: Some(progress) });
    }

    /// Cancels a watch on the member. If the queue is full, the next response for the watch triggers another
    /// attempt.
    fn cancel(&self, id: u64) {
        let cancel = watch_request::Request::Cancel(v1::WatchCancel { watch_id: id });
        let _ = self.requests.try_send(v1::WatchRequest { request: Some(cancel) });
    }

    /// Closes the stream for all its watches, and notes what `error` says about its member or its token.
    fn abandon(&self, client: &Client, error: &Error) {
        client.inner.tokens.discard_after(error, &self.connection.address, self.token.as_ref());
        client.view().learn_error(&self.connection.address, error, Instant::now());
        client.review(&self.connection, error);
        self.end(error);
    }

    /// Makes all watches resume on another stream.
    fn end(&self, error: &Error) {
        let mailboxes = {
            let mut watches = self.watches.lock();
            watches.ended.get_or_insert_with(|| error.clone());
            std::mem::take(&mut watches.mailboxes)
        };
        for mailbox in mailboxes.values() {
            mailbox.close(Interruption::StreamEnded(error.clone()));
        }
        self.left.notify_one();
    }

    fn connection_error(&self, why: &str) -> Error {
        not_connected(&self.connection.address, why)
    }
}

/// One watch on a stream. Dropping it cancels the watch on the member.
pub(crate) struct Subscription {
    stream: Arc<MemberStream>,
    id: u64,
    /// Receives the responses.
    mailbox: Arc<Mailbox>,
}

impl Subscription {
    /// Waits for the first response to a new watch. Gives up on a member that sends nothing for [`IDLE_INTERVAL`], also if
    /// the client has a single endpoint or no budget for a suspicion. The caller's default timeout would pass otherwise.
    pub async fn first_response(&self) -> Result<v1::WatchResponse, Interruption> {
        loop {
            if let Ok(response) = timeout(IDLE_INTERVAL, self.mailbox.pop()).await {
                return response;
            }
            if self.stream.watches.lock().asked_at.is_some_and(|at| at.elapsed() >= IDLE_INTERVAL) {
                return Err(Interruption::Cancelled(not_responding(&self.stream.connection.address)));
            }
        }
    }

    /// Waits for a later response. Meanwhile, it asks for the watch's progress whenever `prompt` is notified.
    pub async fn next_response(&self, prompt: &Notify) -> Result<v1::WatchResponse, Interruption> {
        loop {
            tokio::select! {
                biased;
                response = self.mailbox.pop() => return response,
                () = prompt.notified() => self.stream.request_progress(self.id),
            }
        }
    }

    /// Moves all watches to a new stream, after the current member has cancelled this watch with `error`.
    pub fn leave_member(self, client: &Client, error: &Error) {
        self.stream.abandon(client, error);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.stream.watches.lock().mailboxes.remove(&self.id).is_some() {
            self.stream.cancel(self.id);
        }
    }
}
