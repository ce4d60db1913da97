//! The exactly-once session of a client or an embedded member. Each write gets a sequence number, so the cluster recognizes
//! a retry and does not apply the write twice.
//!
//! The first write opens the session. It is kept alive while in use and closed once idle. If it expires
//! during a write, the cluster no longer knows whether earlier attempts were applied, and the outcome of that
//! write is unknown. If no attempt could have been applied, the write is retried in a new session.

mod upkeep;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_common::pb::convert::lease;
use quorate_types::{CallOptions, Error, LeaseId, Route, SESSION_RESPONSES_MAX, SessionSeq};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::retry::Kind;
pub use super::retry::is_session_full as is_full;
use crate::{
    Client,
    api::{KvApi, LeaseApi},
    connection::pipeline::Transport,
    pb::v1::{self, session_client::SessionClient},
};

/// The time to live of the session. It is much longer than an election or the deadline of a write.
pub const TTL: Duration = Duration::from_secs(60);

/// The maximum distance between the oldest and the newest sequence number in flight. It keeps the session
/// within the cluster's limit on stored responses.
const WINDOW: u64 = SESSION_RESPONSES_MAX as u64 - 1;

/// An idle session acknowledges a response above this size. The cluster keeps room for one smaller response in each session.
const SMALL_RESPONSE_BYTES_MAX: usize = 2 << 10;

/// A client, or an embedded member.
pub trait SessionOwner: KvApi + LeaseApi + Sized + Send + Sync + 'static {
    /// Opens a session that lives for [`TTL`].
    fn open_session(&self, deadline: Instant) -> BoxFuture<'_, Result<LeaseId, Error>>;

    /// Closes a session.
    fn end_session(&self, id: LeaseId, options: CallOptions) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns a weak handle to this owner: a function that yields the owner, or `None` once it has been dropped.
    fn upgrader(&self) -> impl Fn() -> Option<Self> + Send + 'static;
}

/// An owner's current session.
#[derive(Default)]
pub struct Sessions {
    /// Locked while a session is being opened, so that concurrent writes open only one.
    #[expect(clippy::disallowed_types, reason = "each write runs in a task")]
    current: tokio::sync::Mutex<Option<Arc<Session>>>,
    /// Ends the keep-alives when the owner is dropped.
    dropped: CancellationToken,
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

struct Session {
    id: LeaseId,
    state: Mutex<State>,
    /// Notified when a write finishes and drops its [`SequenceNumber`].
    closed: Notify,
    /// Notified when a write gets a large response.
    stored_large: Notify,
}

#[derive(Default)]
struct State {
    /// The last sequence number issued.
    last: u64,
    /// The sequence numbers of the writes in flight.
    open: BTreeSet<u64>,
    /// The cluster has freed the responses below this number.
    acknowledged_below: u64,
    /// The number of the newest write that got a large response.
    newest_large: Option<u64>,
    /// Whether a write has used the session since the last keep-alive.
    used: bool,
    ended: bool,
}

/// The sequence number of a write in flight. Dropping it marks the write as finished. Once all earlier writes
/// have finished too, the next request acknowledges the number, and from then on the cluster refuses to apply
/// this write.
pub struct SequenceNumber {
    session: Arc<Session>,
    seq: u64,
    /// Every attempt of this write acknowledges at least the numbers below this one.
    ack_below: u64,
}

impl Session {
    fn new(id: LeaseId) -> Arc<Session> {
        let state = State { used: true, ..State::default() };
        Arc::new(Session { id, state: Mutex::new(state), closed: Notify::new(), stored_large: Notify::new() })
    }

    fn is_usable(&self) -> bool {
        !self.state.lock().ended
    }

    fn acknowledged_below(&self) -> u64 {
        self.state.lock().acknowledged_below
    }

    /// Whether the cluster still stores a large response that a write could acknowledge.
    fn holds_large_response(&self) -> bool {
        let state = self.state.lock();
        !state.ended && state.newest_large.is_some_and(|seq| seq >= state.acknowledged_below)
    }

    /// Makes later writes open a new session.
    fn end(&self) {
        self.state.lock().ended = true;
    }

    /// Marks the session as ended, unless a write is in progress. Returns whether the caller must
    /// close it.
    fn end_if_unused(&self) -> bool {
        let mut state = self.state.lock();
        if state.ended || !state.open.is_empty() {
            return false;
        }

        state.ended = true;
        true
    }

    /// Allocates `count` sequence numbers, and returns the first. `None` if the window is full or the session has ended.
    fn next_number(self: &Arc<Self>, count: u64) -> Option<SequenceNumber> {
        let mut state = self.state.lock();
        let seq = state.last + 1;
        let last = state.last + count;
        let oldest = state.open.first().copied().unwrap_or(seq);
        if state.ended || last - oldest >= WINDOW {
            return None;
        }

        state.last = last;
        state.open.insert(seq);
        state.used = true;
        Some(SequenceNumber { session: self.clone(), seq, ack_below: oldest })
    }
}

impl SequenceNumber {
    /// Returns the session field to send with an attempt. The acknowledgement is recomputed each time: if an
    /// attempt was refused because the session had too many stored responses, the retry lets the cluster free
    /// some of them.
    pub fn for_attempt(&self) -> SessionSeq {
        let oldest = self.session.state.lock().open.first().copied();
        debug_assert!(
            oldest.is_some_and(|oldest| oldest <= self.seq),
            "a write in flight must not be acknowledged"
        );
        SessionSeq { id: self.session.id, seq: self.seq, ack_below: oldest.unwrap_or(self.seq) }
    }

    /// Records that the cluster has applied this write, and stores a response of this size for it.
    pub fn record_response(&self, bytes: usize) {
        let mut state = self.session.state.lock();
        state.acknowledged_below = state.acknowledged_below.max(self.ack_below);

        if bytes > SMALL_RESPONSE_BYTES_MAX {
            state.newest_large = state.newest_large.max(Some(self.seq));
            self.session.stored_large.notify_one();
        }
    }

    /// Makes later writes open a new session, after the cluster has reported that this one has expired.
    pub fn mark_session_expired(&self) {
        self.session.end();
    }
}

impl Drop for SequenceNumber {
    fn drop(&mut self) {
        self.session.state.lock().open.remove(&self.seq);
        self.session.closed.notify_waiters();
    }
}

impl Sessions {
    /// Allocates `count` consecutive sequence numbers, opening a session first if necessary. Waits while the window is full.
    ///
    /// # Errors
    /// `Overloaded` if the window stays full until the deadline; `Deadline` and others if no session can be
    /// opened.
    pub async fn sequence_number(
        &self,
        owner: &impl SessionOwner,
        count: u64,
        deadline: Instant,
    ) -> Result<SequenceNumber, Error> {
        loop {
            let session = self.current(owner, deadline).await?;

            // Register for notifications before checking the window, so that a write that finishes right
            // after the check still wakes this task.
            let closed = session.closed.notified();
            tokio::pin!(closed);
            closed.as_mut().enable();
            if let Some(number) = session.next_number(count) {
                return Ok(number);
            }
            if !session.is_usable() {
                continue;
            }

            let full = |_| Error::Overloaded {
                what: "writes in progress in this client's session".to_owned(),
                limit: WINDOW,
                retry_after: Duration::from_millis(50),
            };
            timeout_at(deadline, closed).await.map_err(full)?;
        }
    }

    async fn current<O: SessionOwner>(&self, owner: &O, deadline: Instant) -> Result<Arc<Session>, Error> {
        let current = timeout_at(deadline, self.current.lock()).await;
        let mut current = current.map_err(|_| Error::deadline("a session"))?;
        if let Some(session) = current.as_ref().filter(|session| session.is_usable()) {
            return Ok(session.clone());
        }

        let session = Session::new(owner.open_session(deadline).await?);
        tokio::spawn(self.dropped.clone().run_until_cancelled_owned(upkeep::run(owner, session.clone())));
        *current = Some(session.clone());
        Ok(session)
    }
}

impl SessionOwner for Client {
    fn open_session(&self, deadline: Instant) -> BoxFuture<'_, Result<LeaseId, Error>> {
        Box::pin(self.request_open(deadline))
    }

    fn end_session(&self, id: LeaseId, options: CallOptions) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.request_close(id, options))
    }

    fn upgrader(&self) -> impl Fn() -> Option<Self> + Send + 'static {
        let inner = Arc::downgrade(&self.inner);
        move || Some(Client { inner: inner.upgrade()? })
    }
}

impl Client {
    /// Opens a session. A retry may leave an extra session behind, which expires unused.
    async fn request_open(&self, deadline: Instant) -> Result<LeaseId, Error> {
        let timeout = Some(deadline.saturating_duration_since(Instant::now()));
        let options = CallOptions { timeout, ..CallOptions::default() };
        let plan = self.plan(Kind::IdempotentWrite, Route::Leader, options)?;

        let request = || v1::SessionOpenRequest { ttl_ms: TTL.as_millis() as u64 };
        let send = |to: Transport, request| async move { SessionClient::new(to.channel).open(request).await };
        let answered = self.call(&plan, request, send).await;

        match answered.and_then(|answered| lease::opened(answered.message)) {
            Ok(granted) => Ok(granted.id),
            // The outcome of opening the session is unknown, but the write itself was not sent.
            Err(
                Error::UnknownOutcome(_)
                | Error::Deadline { .. }
                | Error::Connection { maybe_committed: true, .. },
            ) => Err(Error::deadline("a session")),
            Err(error) => Err(error),
        }
    }

    /// Closes the exactly-once session, if there is one, so that the cluster can free its memory
    /// immediately. Later writes open a new session.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.put("backup/status", "done").await?;
    /// // The program is about to exit.
    /// client.close_session().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for a write. On failure, the session expires within a minute.
    pub fn close_session(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.in_task(move |client| async move {
            let session = client.inner.sessions.current.lock().await.take();
            let Some(session) = session.filter(|session| session.is_usable()) else { return Ok(()) };

            session.end();
            match client.request_close(session.id, CallOptions::default()).await {
                Ok(()) | Err(Error::LeaseNotFound(_)) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    /// Closes a session. The request is safe to retry, because closing a session twice has no further effect.
    async fn request_close(&self, session_id: LeaseId, options: CallOptions) -> Result<(), Error> {
        let plan = self.plan(Kind::IdempotentWrite, Route::Leader, options)?;
        let request = || v1::SessionCloseRequest { session_id };
        let send =
            |to: Transport, request| async move { SessionClient::new(to.channel).close(request).await };
        self.call(&plan, request, send).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_acknowledged_up_to_the_oldest_open_write() {
        let session = Session::new(7);
        let next = || session.next_number(1).expect("the window is not full");
        let (first, second) = (next(), next());
        assert_eq!(second.for_attempt(), SessionSeq { id: 7, seq: 2, ack_below: 1 });
        drop(first);
        assert_eq!(
            second.for_attempt(),
            SessionSeq { id: 7, seq: 2, ack_below: 2 },
            "a retry acknowledges more"
        );
        drop(second);
        assert_eq!(next().for_attempt(), SessionSeq { id: 7, seq: 3, ack_below: 3 });
    }

    #[test]
    fn a_large_response_is_held_until_a_write_that_began_after_it_is_applied() {
        let session = Session::new(7);
        let next = || session.next_number(1).expect("the window is not full");
        next().record_response(SMALL_RESPONSE_BYTES_MAX);
        assert!(!session.holds_large_response());

        let (large, concurrent) = (next(), next());
        large.record_response(SMALL_RESPONSE_BYTES_MAX + 1);
        concurrent.record_response(0);
        drop((large, concurrent));
        assert!(session.holds_large_response());

        drop(next());
        assert!(session.holds_large_response(), "a write that has failed may have acknowledged nothing");
        next().record_response(0);
        assert!(!session.holds_large_response());
    }

    #[test]
    fn a_session_is_not_closed_during_a_write() {
        let session = Session::new(7);
        let open = session.next_number(1).expect("the window is not full");
        assert!(!session.end_if_unused());
        drop(open);
        assert!(session.end_if_unused());
        assert!(session.next_number(1).is_none(), "the session is closed");
        assert!(!session.end_if_unused(), "it is closed only once");
    }

    #[test]
    fn a_write_that_stays_open_blocks_others_once_the_window_is_full() {
        let session = Session::new(7);
        let stuck = session.next_number(1).expect("the window is not full");
        for _ in 1..WINDOW {
            drop(session.next_number(1).expect("the window is not full"));
        }
        assert!(session.next_number(1).is_none());
        drop(stuck);
        assert!(session.next_number(1).is_some());
    }
}
