//! Elections. An election is an exclusive lock: its holder leads, and the holder's key carries a
//! value that describes the leader.

use std::{
    hash::{DefaultHasher, Hasher},
    pin::Pin,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream};
use quorate_types::{
    CallOptions, ElectionLeader, Error, Guard, KeyValue, LockKey, Put, Revision, Watch, WatchUpdate,
    WriteAnswer,
};
use tokio::task::coop::consume_budget;

use super::{
    backoff::{Backoff, retry, wait_for_turn},
    lock, queue,
};
use crate::{
    api::{Api, WatchStream},
    backend::SharedBackend,
};

/// A stream that yields the current leader of an election, then every change. It ends after the first error.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// use futures::TryStreamExt;
/// # use quorate_client as quorate;
/// use quorate::{recipes::Recipes, recipes::election::LeaderStream};
///
/// let mut leaders: LeaderStream = store.observe("scheduler", 0).await?;
/// while let Some(change) = leaders.try_next().await? {
///     println!("the scheduler is at {:?}", change.leader.map(|kv| kv.value));
/// }
/// # Ok(()) }
/// ```
pub type LeaderStream = Pin<Box<dyn Stream<Item = Result<ElectionLeader, Error>> + Send>>;

/// Changes the leader's value.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, leader: quorate_client::Guard)
/// # -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, recipes::election};
///
/// // Any process that has the leader's guard can change the value.
/// election::proclaim(store, leader, "10.0.0.1:9001".into(), CallOptions::default()).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// `LockLost` if the leadership with this token has ended; `Invalid` if the key is not an election key.
pub async fn proclaim<A: Api>(
    api: &A,
    leader: Guard,
    value: Bytes,
    mut options: CallOptions,
) -> Result<WriteAnswer<()>, Error> {
    consume_budget().await;

    let lease = lock::session_of(&leader.owner_key)?;
    let key = leader.owner_key.clone();
    options.guards.push(leader);

    let answer = api.put_with(Put { key, value, lease, prev_kv: false }, options).await?;
    Ok(WriteAnswer { header: answer.header, result: (), write: answer.write })
}

/// Reads the current leader of an election, like [`Client::leader`](crate::Client::leader).
///
/// # Errors
/// `Invalid` for an empty name; any error from a linearizable read.
pub async fn leader<A: Api>(api: &A, name: &Bytes, options: CallOptions) -> Result<ElectionLeader, Error> {
    consume_budget().await;
    lock::check_name(name)?;

    let (header, leader) = queue::first(&api.shared_backend(), name, 0, options).await?;
    Ok(ElectionLeader { header, leader })
}

/// Streams the current leader, then every change of the leader or its value, in order and without
/// gaps. Changes within one revision are combined. If `after` is not 0, the stream starts with the
/// first change after that revision instead.
///
/// The stream does not cache the candidates' values. When a leader leaves, the stream reads the successor
/// from the store, at the revision of the change. If the underlying watch breaks, it is resumed. If no member has
/// room for it, the stream logs a warning and keeps trying.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, recipes::election};
///
/// let name = "scheduler".into();
/// let current = election::leader(store, &name, CallOptions::default()).await?;
/// let changes = election::observe(store, &name, current.header.revision, CallOptions::default()).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// `Invalid` for an empty name; `Compacted` or `FutureRevision` if the revision `after` cannot be read. The
/// stream can also end with these errors, for example if a change is compacted before it is reported. To
/// recover, call again with `after` set to 0.
pub async fn observe<A: Api>(
    api: &A,
    name: &Bytes,
    after: Revision,
    options: CallOptions,
) -> Result<LeaderStream, Error> {
    start_observer(&api.shared_backend(), name, after, options, IfRefused::KeepsTrying).await
}

/// Like [`observe`], for a member that serves a client. The stream ends with `Overloaded` if the member has no room for
/// its watch, so that the client can try another one.
///
/// # Errors
/// The same as for [`observe`].
#[doc(hidden)]
pub async fn observe_for_client<A: Api>(
    api: &A,
    name: &Bytes,
    after: Revision,
    options: CallOptions,
) -> Result<LeaderStream, Error> {
    start_observer(&api.shared_backend(), name, after, options, IfRefused::Fails).await
}

/// What an observer does if there is no room for its watch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfRefused {
    KeepsTrying,
    Fails,
}

fn start_observer<'a>(
    api: &'a SharedBackend,
    name: &'a Bytes,
    after: Revision,
    options: CallOptions,
    if_refused: IfRefused,
) -> BoxFuture<'a, Result<LeaderStream, Error>> {
    Box::pin(async move {
        consume_budget().await;
        lock::check_name(name)?;

        // The observer watches from the revision of this read, so that it misses no change.
        let (header, leader) = queue::first(api, name, after, options).await?;
        let observer = Observer {
            api: api.clone(),
            name: name.clone(),
            seen: if after == 0 { header.revision } else { after },
            leader: leader.as_ref().map(Fingerprint::of),
            backoff: Backoff::default(),
            if_refused,
            is_refused: false,
        };

        // A caller that resumes after a revision already knows who led then.
        let current = ElectionLeader { header, leader };
        let first = stream::iter((after == 0).then_some(Ok(current)));
        let changes = stream::try_unfold((observer, None), |(mut observer, mut updates)| async {
            let change = observer.next(&mut updates).await?;
            Ok(Some((change, (observer, updates))))
        });
        Ok(first.chain(changes).boxed())
    })
}

/// Identifies a leader and its value. It stores only a hash of the value, to save memory on members that run
/// many observers.
#[derive(PartialEq, Eq)]
struct Fingerprint {
    key: Bytes,
    token: Revision,
    /// The hash need not be cryptographic: a leader that crafts a collision only hides its own update from
    /// observers.
    value_hash: u64,
}

impl Fingerprint {
    fn of(leader: &KeyValue) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        hasher.write(&leader.value);
        // Copy the key, because a slice would keep the whole answer in memory.
        let key = Bytes::copy_from_slice(&leader.key);
        Fingerprint { key, token: leader.create_revision, value_hash: hasher.finish() }
    }
}

/// Follows the queue of an election.
struct Observer {
    api: SharedBackend,
    name: Bytes,
    /// The last revision that the observer has applied.
    seen: Revision,
    /// The leader at the revision `seen`.
    leader: Option<Fingerprint>,
    /// The backoff between attempts to restart a failed watch.
    backoff: Backoff,
    if_refused: IfRefused,
    /// Whether the observer has logged a refusal, and has had no watch since.
    is_refused: bool,
}

impl Observer {
    /// Waits for the next change. Opens the `updates` stream if necessary.
    async fn next(&mut self, updates: &mut Option<WatchStream>) -> Result<ElectionLeader, Error> {
        loop {
            let error = match self.next_update(updates).await {
                Ok(update) => {
                    self.backoff = Backoff::default();
                    if std::mem::take(&mut self.is_refused) {
                        tracing::info!("observing the election again");
                    }
                    match self.apply(update).await? {
                        Some(change) => return Ok(change),
                        None => continue,
                    }
                }
                Err(error) => error,
            };

            if matches!(error, Error::Overloaded { .. }) {
                if self.if_refused == IfRefused::Fails {
                    return Err(error);
                }
                if !std::mem::replace(&mut self.is_refused, true) {
                    tracing::warn!(%error, "cannot observe an election, whose leader may change unseen: trying again");
                }
            }

            // The next round starts a new watch, from the last revision that was applied.
            *updates = None;
            self.backoff.pause_after(&self.api, error).await?;
        }
    }

    async fn next_update(&mut self, updates: &mut Option<WatchStream>) -> Result<WatchUpdate, Error> {
        let stream = match updates {
            Some(stream) => stream,
            None => {
                wait_for_turn(&self.api).await;
                updates.insert(self.api.watch_with(self.watch(), None).await?)
            }
        };

        stream.next().await.unwrap_or_else(|| Err(Error::NotReady("the watch has ended".to_owned())))
    }

    fn watch(&self) -> Watch {
        Watch { start_revision: self.seen + 1, ..Watch::new(LockKey::queue(&self.name)) }
    }

    /// Applies an update. Returns the leader if it changed.
    async fn apply(&mut self, update: WatchUpdate) -> Result<Option<ElectionLeader>, Error> {
        let (header, mut events) = match update {
            WatchUpdate::Created(_) => return Ok(None),
            WatchUpdate::Progress(header) => (header, Vec::new()),
            WatchUpdate::Events { header, events } => (header, events),
        };
        self.seen = self.seen.max(header.revision);

        events.retain(|event| self.can_lead(&event.kv));
        if events.is_empty() {
            return Ok(None);
        }

        // A single put of an entry names the leader. After any other change, the queue must be read.
        let is_single_put =
            matches!(&events[..], [event] if !event.deleted && queue::queued_key(&event.kv).is_some());
        let leader = if is_single_put {
            events.pop().map(|event| event.kv)
        } else {
            drop(events);
            let read = || queue::first(&self.api, &self.name, header.revision, CallOptions::default());
            let (_, first) = retry(&self.api, read).await?;
            first
        };

        let previous = std::mem::replace(&mut self.leader, leader.as_ref().map(Fingerprint::of));
        Ok((self.leader != previous).then_some(ElectionLeader { header, leader }))
    }

    /// Returns whether a change can affect the leadership. While there is a leader, only its own key can, or an
    /// older entry that is imported. Otherwise, any candidate's key can.
    fn can_lead(&self, changed: &KeyValue) -> bool {
        let is_candidate = || LockKey::name_in(&changed.key).is_some_and(|name| name == self.name);
        let Some(leader) = &self.leader else { return is_candidate() };

        let is_older = (1..leader.token).contains(&changed.create_revision);
        leader.key == changed.key || (is_older && is_candidate())
    }
}
