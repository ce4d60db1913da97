//! Requests as builders: `client.get("greeting").at(Level::Lease).await?`.
//!
//! [`request_methods!`](crate::request_methods) gives [`Client`](crate::Client) and the embedded
//! `quorate::Node` the same methods, so that a program can switch from one to the other.

use std::{future::IntoFuture, marker::PhantomData, pin::Pin, time::Duration};

use bytes::Bytes;
use quorate_types::{
    CallOptions, Compare, Consistency, Delete, DeleteResult, Error, Evidence, Guard, Header, KeyRange,
    KeyValue, LeaseId, Level, LockMode, Op, Put, Range, RangeAnswer, Revision, Route, Txn, TxnResult, Watch,
    WriteAnswer,
};

use crate::api::{Api, KvApi, WatchApi, WatchStream};
use crate::recipes::{Leadership, LockGuard, LockOptions, Recipes};

/// The future that a request turns into when awaited.
type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// The answer to [`GetRequest`].
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let answer = store.get("greeting").await?;
/// match answer.value() {
///     Some(value) => println!("{}", String::from_utf8_lossy(value)),
///     None => println!("no greeting at revision {}", answer.header.revision),
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetAnswer {
    /// The member that answered, and its revision.
    pub header: Header,
    /// The key with its value and revisions. `None` if the key does not exist.
    pub kv: Option<KeyValue>,
    /// The consistency level of the answer, with its proof.
    pub evidence: Evidence,
}

impl GetAnswer {
    /// The value. `None` if the key does not exist.
    pub fn value(&self) -> Option<&Bytes> {
        self.kv.as_ref().map(|kv| &kv.value)
    }
}

impl From<RangeAnswer> for GetAnswer {
    fn from(RangeAnswer { header, result, evidence }: RangeAnswer) -> GetAnswer {
        GetAnswer { header, kv: result.kvs.into_iter().next(), evidence }
    }
}

/// Defines the builder methods shared by reads and writes.
macro_rules! call_methods {
    () => {
        /// Fails with [`Error::Deadline`] after this time, which includes all retries. The default
        /// is 5 s, unless the client or the member is configured otherwise.
        pub fn timeout(mut self, timeout: Duration) -> Self {
            self.options.timeout = Some(timeout);
            self
        }

        /// Sets the id that identifies the request in the members' logs: 1 to 64 printable ASCII characters
        /// without spaces. Default: a random id.
        pub fn request_id(mut self, id: impl Into<String>) -> Self {
            self.options.request_id = Some(id.into());
            self
        }
    };
}

/// A read request that resolves to a `T`.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::{KeyRange, Level, Route};
///
/// let request = store.get("prices/tea").at(Level::Eventual).route(Route::Nearest);
/// let answer = request.timeout(Duration::from_millis(200)).request_id("checkout-42").await?;
/// // The second read sees the same state as the first.
/// let revision = answer.header.revision;
/// let names = store.range(KeyRange::prefix("prices/")).revision(revision).keys_only().limit(50).await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct ReadRequest<'a, A, T> {
    api: &'a A,
    range: Range,
    consistency: Consistency,
    options: CallOptions,
    answer: PhantomData<T>,
}

/// Reads one key. Returned by [`Client::get`](crate::Client::get).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::Level;
///
/// // Any member may answer, once it has applied the write.
/// let min_revision = store.put("greeting", "hello").await?.header.revision;
/// let answer = store.get("greeting").at(Level::Session { min_revision }).await?;
/// # Ok(()) }
/// ```
pub type GetRequest<'a, A> = ReadRequest<'a, A, GetAnswer>;

/// Reads a range of keys. Returned by [`Client::range`](crate::Client::range).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::KeyRange;
///
/// let page = store.range(KeyRange::prefix("users/")).keys_only().limit(100).await?.result;
/// if page.more {
///     println!("showing {} of {} users", page.kvs.len(), page.count);
/// }
/// # Ok(()) }
/// ```
pub type RangeRequest<'a, A> = ReadRequest<'a, A, RangeAnswer>;

impl<'a, A, T> ReadRequest<'a, A, T> {
    call_methods!();

    #[doc(hidden)]
    pub fn new(api: &'a A, keys: KeyRange) -> Self {
        let (range, consistency) = (Range::new(keys), Consistency::default());
        ReadRequest { api, range, consistency, options: CallOptions::default(), answer: PhantomData }
    }

    /// Reads with this consistency level. Default: [`Level::Linearizable`].
    pub fn at(mut self, level: Level) -> Self {
        self.consistency.level = level;
        self
    }

    /// Restricts the members that may answer. Default: [`Route::Any`].
    pub fn route(mut self, route: Route) -> Self {
        self.consistency.route = route;
        self
    }

    /// Reads the state as it was at this revision. Fails with [`Error::Compacted`] if its history
    /// was discarded, and with [`Error::FutureRevision`] if the member has not reached it yet.
    /// Default: the newest revision.
    pub fn revision(mut self, revision: Revision) -> Self {
        self.range.revision = revision;
        self
    }
}

impl<A> RangeRequest<'_, A> {
    /// Returns at most this many pairs. An answer never exceeds the member's limits (by default 10,000 pairs
    /// and 3 MiB). If the result is truncated, `more` is set.
    pub fn limit(mut self, pairs: u64) -> Self {
        self.range.limit = pairs;
        self
    }

    /// Returns keys without their values.
    pub fn keys_only(mut self) -> Self {
        self.range.keys_only = true;
        self
    }
}

impl<'a, A: KvApi, T: From<RangeAnswer> + Send + 'a> IntoFuture for ReadRequest<'a, A, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Answer<'a, T>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let answer = self.api.range_with(self.range, self.consistency, self.options).await?;
            Ok(answer.into())
        })
    }
}

/// A write `W`: a put, a deletion or a transaction.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// let lock = store.lock("jobs/backup").await?;
/// let request = store.put("backup/status", "running").guarded(&lock);
/// request.timeout(Duration::from_secs(1)).request_id("backup-42").await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct WriteRequest<'a, A, W> {
    api: &'a A,
    write: W,
    options: CallOptions,
}

/// Sets a key. Returned by [`Client::put`](crate::Client::put).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, lease: quorate_client::LeaseId)
/// # -> Result<(), quorate_client::Error> {
/// let answer = store.put("workers/1", "10.0.0.1:9000").lease(lease).prev_kv().await?;
/// if let Some(previous) = answer.result {
///     println!("the worker was at {:?}", previous.value);
/// }
/// # Ok(()) }
/// ```
pub type PutRequest<'a, A> = WriteRequest<'a, A, Put>;

/// Deletes keys. Returned by [`Client::delete`](crate::Client::delete).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// // If several workers try this, only one receives the job.
/// if let Some(job) = store.delete("jobs/42").prev_kv().await?.result.prev_kvs.pop() {
///     println!("claimed {:?}", job.value);
/// }
/// # Ok(()) }
/// ```
pub type DeleteRequest<'a, A> = WriteRequest<'a, A, Delete>;

/// Compares keys, then runs one of two lists of operations, all at one revision. Returned by
/// [`Client::txn`](crate::Client::txn).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{Compare, Op};
///
/// let swap = store.txn().when(Compare::value("seat", "ann")).then(Op::put("seat", "bob"));
/// let answer = swap.or_else(Op::get("seat")).await?;
/// if !answer.result.succeeded {
///     println!("the seat has changed: {:?}", answer.result.results);
/// }
/// # Ok(()) }
/// ```
pub type TxnRequest<'a, A> = WriteRequest<'a, A, Txn>;

impl<'a, A, W> WriteRequest<'a, A, W> {
    call_methods!();

    #[doc(hidden)]
    pub fn new(api: &'a A, write: W) -> Self {
        WriteRequest { api, write, options: CallOptions::default() }
    }

    /// Protects the write with a lock or leadership. If the lock is no longer held when the write is applied,
    /// the write fails with [`Error::LockLost`] and changes nothing. Call this several times to require
    /// several locks.
    pub fn guarded(mut self, guard: impl Into<Guard>) -> Self {
        self.options.guards.push(guard.into());
        self
    }
}

impl<A> PutRequest<'_, A> {
    /// Attaches the key to a lease: the key is deleted when the lease expires or is revoked. Fails with
    /// [`Error::LeaseNotFound`] if the lease no longer exists.
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.write.lease = lease;
        self
    }

    /// Returns the replaced pair as the result. Without this, the result is always `None`.
    pub fn prev_kv(mut self) -> Self {
        self.write.prev_kv = true;
        self
    }
}

impl<'a, A: KvApi> IntoFuture for PutRequest<'a, A> {
    type Output = Result<WriteAnswer<Option<KeyValue>>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<Option<KeyValue>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.put_with(self.write, self.options))
    }
}

impl<A> DeleteRequest<'_, A> {
    /// Includes the deleted pairs in the result.
    pub fn prev_kv(mut self) -> Self {
        self.write.prev_kv = true;
        self
    }
}

impl<'a, A: KvApi> IntoFuture for DeleteRequest<'a, A> {
    type Output = Result<WriteAnswer<DeleteResult>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<DeleteResult>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.delete_with(self.write, self.options))
    }
}

impl<A> TxnRequest<'_, A> {
    /// Adds a condition. All must hold for the transaction to succeed.
    pub fn when(mut self, compare: Compare) -> Self {
        self.write.compares.push(compare);
        self
    }

    /// Adds an operation to run if all conditions hold.
    pub fn then(mut self, op: Op) -> Self {
        self.write.then_ops.push(op);
        self
    }

    /// Adds an operation to run if any condition fails.
    pub fn or_else(mut self, op: Op) -> Self {
        self.write.else_ops.push(op);
        self
    }
}

impl<'a, A: KvApi> IntoFuture for TxnRequest<'a, A> {
    type Output = Result<WriteAnswer<TxnResult>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<TxnResult>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.txn_with(self.write, self.options))
    }
}

/// Opens a stream of changes. Returned by [`Client::watch`](crate::Client::watch).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::KeyRange;
///
/// // No change is lost between the read and the watch.
/// let users = store.range(KeyRange::prefix("users/")).await?;
/// let next = users.header.revision + 1;
/// let updates = store.watch(KeyRange::prefix("users/")).from_revision(next).prev_kv().await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct WatchRequest<'a, A> {
    api: &'a A,
    watch: Watch,
}

impl<'a, A> WatchRequest<'a, A> {
    #[doc(hidden)]
    pub fn new(api: &'a A, keys: KeyRange) -> Self {
        WatchRequest { api, watch: Watch::new(keys) }
    }

    /// Starts with the changes at this revision, which may be in the past or in the future. Default: the next
    /// change.
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.watch.start_revision = revision;
        self
    }

    /// Includes the previous pair in each event, unless it has been compacted.
    pub fn prev_kv(mut self) -> Self {
        self.watch.prev_kv = true;
        self
    }
}

impl<'a, A: WatchApi> IntoFuture for WatchRequest<'a, A> {
    type Output = Result<WatchStream, Error>;
    type IntoFuture = Answer<'a, WatchStream>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.watch_with(self.watch))
    }
}

/// A request that waits for a lock or for leadership and resolves to the guard `G`.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::LockMode;
///
/// let request = store.lock("schema").mode(LockMode::Shared).value("worker-1");
/// let lock = request.ttl(Duration::from_secs(5)).wait(Duration::from_secs(30)).await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
pub struct AcquireRequest<'a, A, G> {
    api: &'a A,
    lock: LockOptions,
    guard: PhantomData<G>,
}

/// Acquires a lock. Returned by [`Client::lock`](crate::Client::lock).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::LockMode;
///
/// // At most three processes upload at once.
/// let permit = store.lock("uploads").mode(LockMode::Permits(3)).await?;
/// # Ok(()) }
/// ```
pub type LockRequest<'a, A> = AcquireRequest<'a, A, LockGuard<A>>;

/// Campaigns in an election. Returned by [`Client::elect`](crate::Client::elect).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// // If this process dies, the next candidate takes over after about 3 s.
/// let leadership = store.elect("scheduler").value("10.0.0.1:9000").ttl(Duration::from_secs(3)).await?;
/// # Ok(()) }
/// ```
pub type ElectRequest<'a, A> = AcquireRequest<'a, A, Leadership<A>>;

impl<'a, A, G> AcquireRequest<'a, A, G> {
    #[doc(hidden)]
    pub fn new(api: &'a A, name: Bytes) -> Self {
        AcquireRequest { api, lock: LockOptions::new(name), guard: PhantomData }
    }

    /// Sets the time to live of the lease. If this process dies, the lock is released after about this long.
    /// Unless configured otherwise, members accept values from 500 ms to 285 years. Default: 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.lock.ttl = ttl;
        self
    }

    /// Fails with [`Error::Deadline`] if the lock is not acquired within this time. Default: no
    /// limit.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.lock.wait = Some(wait);
        self
    }

    /// Publishes a value that describes this process, such as its address.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.lock.value = value.into();
        self
    }
}

impl<A: Api> LockRequest<'_, A> {
    /// Sets how many holders the lock can have at once. Default: [`LockMode::Exclusive`].
    pub fn mode(mut self, mode: LockMode) -> Self {
        self.lock.mode = mode;
        self
    }
}

impl<'a, A: Api> IntoFuture for LockRequest<'a, A> {
    type Output = Result<LockGuard<A>, Error>;
    type IntoFuture = Answer<'a, LockGuard<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.lock_with(self.lock))
    }
}

impl<'a, A: Api> IntoFuture for ElectRequest<'a, A> {
    type Output = Result<Leadership<A>, Error>;
    type IntoFuture = Answer<'a, Leadership<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.campaign(self.lock))
    }
}

/// Implements the requests of this module as methods. `Client` and `quorate::Node` both use it.
#[doc(hidden)]
#[macro_export]
macro_rules! request_methods {
    ($api:ty) => {
        impl $api {
            /// Reads one key.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// # use quorate_client as quorate;
            /// use quorate::Level;
            ///
            /// let answer = store.get("greeting").at(Level::Lease).await?;
            /// println!("{:?}, proved by {:?}", answer.value(), answer.evidence.mechanism);
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The read fails if its consistency level cannot be met, and [`Error`]($crate::Error)
            /// says why. It never returns a weaker answer.
            pub fn get(&self, key: impl Into<$crate::Bytes>) -> $crate::requests::GetRequest<'_, Self> {
                $crate::requests::GetRequest::new(self, $crate::KeyRange::key(key))
            }

            /// Reads a range of keys at one revision.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// # use quorate_client as quorate;
            /// use quorate::KeyRange;
            ///
            /// let answer = store.range(KeyRange::prefix("users/")).limit(100).await?;
            /// println!("{} of {} users", answer.result.kvs.len(), answer.result.count);
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The same as for [`get`](Self::get).
            pub fn range(
                &self,
                keys: impl Into<$crate::KeyRange>,
            ) -> $crate::requests::RangeRequest<'_, Self> {
                $crate::requests::RangeRequest::new(self, keys.into())
            }

            /// Sets a key. Returns once a quorum of members has synced the write to disk.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// let answer = store.put("greeting", "hello").await?;
            /// println!("written at revision {}", answer.header.revision);
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// If [`Error::maybe_committed`]($crate::Error::maybe_committed) returns true, the
            /// write may have been applied, or may still be. After any other error, it was not
            /// applied to this cluster.
            pub fn put(
                &self,
                key: impl Into<$crate::Bytes>,
                value: impl Into<$crate::Bytes>,
            ) -> $crate::requests::PutRequest<'_, Self> {
                let (key, value) = (key.into(), value.into());
                $crate::requests::PutRequest::new(self, $crate::Put { key, value, ..Default::default() })
            }

            /// Deletes one key or a range of keys, all at one revision. Deleting a missing key is
            /// not an error.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// # use quorate_client as quorate;
            /// use quorate::KeyRange;
            ///
            /// store.delete("greeting").await?;
            /// let answer = store.delete(KeyRange::prefix("users/")).await?;
            /// println!("{} users deleted", answer.result.deleted);
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The same as for [`put`](Self::put).
            pub fn delete(
                &self,
                keys: impl Into<$crate::KeyRange>,
            ) -> $crate::requests::DeleteRequest<'_, Self> {
                let delete = $crate::Delete { keys: keys.into(), prev_kv: false };
                $crate::requests::DeleteRequest::new(self, delete)
            }

            /// Compares keys, then runs one of two lists of operations, all at one revision. If a
            /// condition does not hold, the call succeeds and
            /// [`TxnResult::succeeded`]($crate::TxnResult::succeeded) is false.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// # use quorate_client as quorate;
            /// use quorate::{Compare, Op};
            ///
            /// let answer = store.txn().when(Compare::missing("seat")).then(Op::put("seat", "ann")).await?;
            /// println!("the seat was free: {}", answer.result.succeeded);
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The same as for [`put`](Self::put).
            pub fn txn(&self) -> $crate::requests::TxnRequest<'_, Self> {
                $crate::requests::TxnRequest::new(self, $crate::Txn::default())
            }

            /// Streams the changes to one key or a range of keys. Each change arrives exactly once, in
            /// revision order. The watch exists once the request has been awaited. A client resumes the stream
            /// on another member if it loses the current one.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// use futures::StreamExt;
            /// # use quorate_client as quorate;
            /// use quorate::{KeyRange, WatchUpdate};
            ///
            /// let mut updates = store.watch(KeyRange::prefix("users/")).await?;
            /// while let Some(update) = updates.next().await {
            ///     if let WatchUpdate::Events { events, .. } = update? {
            ///         println!("{events:?}");
            ///     }
            /// }
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The request fails if it is invalid, or if no member starts the watch. The stream ends with
            /// [`Error::Compacted`]($crate::Error::Compacted) if the next change was compacted before it
            /// was delivered.
            pub fn watch(
                &self,
                keys: impl Into<$crate::KeyRange>,
            ) -> $crate::requests::WatchRequest<'_, Self> {
                $crate::requests::WatchRequest::new(self, keys.into())
            }

            /// Waits for a lock, and keeps its lease alive in the background. Dropping the returned
            /// guard releases the lock.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// let lock = store.lock("jobs/backup").await?;
            /// store.put("backup/status", "running").guarded(&lock).await?;
            /// lock.release().await?;
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// [`Error::Deadline`]($crate::Error::Deadline) if the lock was not acquired within the
            /// time that [`LockRequest::wait`]($crate::requests::LockRequest::wait) allows.
            pub fn lock(&self, name: impl Into<$crate::Bytes>) -> $crate::requests::LockRequest<'_, Self> {
                $crate::requests::LockRequest::new(self, name.into())
            }

            /// Campaigns in an election, and returns once this process is the leader. The leader resigns when
            /// the returned value is dropped.
            ///
            /// ```no_run
            /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
            /// let leadership = store.elect("scheduler").value("10.0.0.1:9000").await?;
            /// leadership.lost().cancelled().await;
            /// println!("another process may now be the leader");
            /// # Ok(()) }
            /// ```
            ///
            /// # Errors
            /// The same as for [`lock`](Self::lock).
            pub fn elect(&self, name: impl Into<$crate::Bytes>) -> $crate::requests::ElectRequest<'_, Self> {
                $crate::requests::ElectRequest::new(self, name.into())
            }
        }
    };
}

request_methods!(crate::Client);
