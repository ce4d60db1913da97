//! The stream to a single member, which many watches share.

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_types::Error;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout},
};
use tonic::Streaming;

use super::{
    mailbox::{Interruption, Mailbox},
    table::{Reports, Table},
};
use crate::{
    Client, Inner,
    call::{
        pace::Work,
        retry::Kind,
        silence::{PendingAnswer, not_responding},
    },
    connection::{Connection, not_connected, token::Token},
    pb::v1::{self, watch_request},
};

/// How long a stream may be idle before its member is sent a progress request.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// The number of unanswered progress requests after which the stream is abandoned, even if its member is not silent.
const PROGRESS_REQUESTS_MAX: u32 = 2;

/// How long a new stream is kept even if its member has lost contact with the cluster. If all members have
/// lost contact, this keeps the watches from constantly hopping between them.
const ISOLATION_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A stream without watches is closed after this many [`IDLE_INTERVAL`] intervals.
const IDLE_INTERVALS_MAX: u32 = 5;

/// The watches of a stream are not live once it has been silent for this long, which is a whole [`IDLE_INTERVAL`] after
/// a progress request.
const LIVE_SILENCE_MAX: Duration = IDLE_INTERVAL.saturating_mul(2);

/// A stream to one member.
pub(super) struct MemberStream {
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
    table: Table,
    /// The watches whose cancellation has not found room in the queue of requests yet.
    to_cancel: Vec<u64>,
    touch: Touch,
    /// Whether any progress report has come without `out_of_touch`.
    has_been_in_touch: bool,
    /// When the last response arrived.
    heard_at: Option<Instant>,
    /// When the first request since the last response was sent.
    asked_at: Option<Instant>,
    /// The error that closed the stream, or `None` while it is open.
    ended: Option<Error>,
}

/// Whether a member is in touch with its cluster. Only a progress report says that.
#[derive(Clone, Copy, Default, PartialEq)]
enum Touch {
    #[default]
    Unknown,
    Asked,
    In,
    Out,
}

impl Client {
    /// Resolves when a member that has owed a watch stream a response `since` that time is silent, and records that.
    pub(super) async fn until_watch_is_silent(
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
                let Some(client) = client.upgrade().map(|inner| Client { inner }) else { return };
                break client.failure_of(&status, stream.address(), Kind::Read).error().clone();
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
    /// Starts the task that receives the responses of a newly opened stream.
    pub(super) fn start(
        client: &Client,
        connection: Arc<Connection>,
        token: Option<Token>,
        requests: mpsc::Sender<v1::WatchRequest>,
        responses: Streaming<v1::WatchResponse>,
    ) -> Arc<MemberStream> {
        let stream = Arc::new(MemberStream {
            connection,
            token,
            opened: Instant::now(),
            requests,
            watches: Mutex::default(),
            asked: Notify::new(),
            left: Notify::new(),
        });
        tokio::spawn(receive(Arc::downgrade(&client.inner), stream.clone(), responses));
        stream
    }

    pub(super) fn address(&self) -> &str {
        &self.connection.address
    }

    pub(super) fn is_open(&self) -> bool {
        self.watches.lock().ended.is_none()
    }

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
    pub(super) async fn subscribe(
        self: Arc<Self>,
        create: v1::WatchCreate,
        reports: Reports,
    ) -> Result<Subscription, Error> {
        let mailbox = Arc::new(Mailbox::default());
        let id = {
            let mut watches = self.watches.lock();
            if let Some(error) = &watches.ended {
                return Err(error.clone());
            }
            watches.table.add(mailbox.clone(), reports)
        };
        self.expect_response();
        let subscription = Subscription { stream: self, id, mailbox };

        let shared_progress = reports != Reports::Own;
        let create =
            watch_request::Request::Create(v1::WatchCreate { watch_id: id, shared_progress, ..create });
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

        let mut watches = self.watches.lock();
        watches.asked_at = None;
        watches.heard_at = Some(Instant::now());
        if response.progress {
            watches.touch = if response.out_of_touch { Touch::Out } else { Touch::In };
            watches.has_been_in_touch |= !response.out_of_touch;
        }

        if !watches.table.deliver(response) {
            watches.to_cancel.push(id);
        }
        self.send_cancellations(&mut watches);

        // A member that is cut off starts watches too, so none is live until the member has reported.
        if watches.touch == Touch::Unknown && watches.table.shares_reports(id) {
            watches.touch = Touch::Asked;
            drop(watches);
            self.request_progress(id);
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
        let Some(id) = watches.table.any_id() else {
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

    /// Cancels watches on the member, as far as the queue has room. Each queued request gets a response, which triggers
    /// another attempt.
    fn send_cancellations(&self, watches: &mut Watches) {
        while let Some(&watch_id) = watches.to_cancel.last() {
            let cancel = watch_request::Request::Cancel(v1::WatchCancel { watch_id });
            if self.requests.try_send(v1::WatchRequest { request: Some(cancel) }).is_err() {
                return;
            }
            watches.to_cancel.pop();
        }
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
            watches.table.take_all()
        };
        for mailbox in mailboxes {
            mailbox.close(Interruption::StreamEnded(error.clone()));
        }
        self.left.notify_one();
    }

    fn connection_error(&self, why: &str) -> Error {
        not_connected(&self.connection.address, why)
    }
}

/// One watch on a stream. Dropping it cancels the watch on the member.
pub(super) struct Subscription {
    stream: Arc<MemberStream>,
    id: u64,
    /// Receives the responses.
    mailbox: Arc<Mailbox>,
}

/// A view of a subscription that does not keep it or its stream open.
#[derive(Default)]
pub(super) struct WeakSubscription {
    stream: Weak<MemberStream>,
    id: u64,
}

impl WeakSubscription {
    /// Whether the member has confirmed the watch, is in touch with its cluster, and has recently been heard from.
    pub fn is_live(&self) -> bool {
        let Some(stream) = self.stream.upgrade() else { return false };
        let watches = stream.watches.lock();
        let is_heard = watches.heard_at.is_some_and(|at| at.elapsed() < LIVE_SILENCE_MAX);
        is_heard && watches.touch == Touch::In && watches.table.is_confirmed(self.id)
    }
}

impl Subscription {
    pub fn downgrade(&self) -> WeakSubscription {
        WeakSubscription { stream: Arc::downgrade(&self.stream), id: self.id }
    }

    pub fn address(&self) -> &str {
        self.stream.address()
    }

    /// Whether the member has been in touch with its cluster at any time since the stream was opened.
    pub fn has_been_in_touch(&self) -> bool {
        self.stream.watches.lock().has_been_in_touch
    }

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
    pub fn leave_member(&self, client: &Client, error: &Error) {
        self.stream.abandon(client, error);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut watches = self.stream.watches.lock();
        if watches.table.remove(self.id) {
            watches.to_cancel.push(self.id);
            self.stream.send_cancellations(&mut watches);
        }
    }
}
