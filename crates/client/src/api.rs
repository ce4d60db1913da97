//! The operations that [`Client`](crate::Client) and the embedded `quorate::Node` have in common.
//! Code that is generic over these traits, such as [`recipes`](crate::recipes), runs on both.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture, stream};
use quorate_types::{
    AuthChange, AuthStatus, CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive,
    KeyValue, LeaseId, LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Role, Txn,
    TxnResult, User, Watch, WatchUpdate, WriteAnswer,
};
use tokio::sync::Notify;

use crate::{
    abandoned::Abandoned,
    env::{Env, Moment},
    holders::Holders,
    turns::Turns,
};

/// The timeout of a call, unless the call or the client sets another.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The future returned by a call.
pub trait AsyncResult<T>: Future<Output = Result<T, Error>> + Send {}

impl<T, F: Future<Output = Result<T, Error>> + Send> AsyncResult<T> for F {}

/// Key-value operations.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, Consistency, Error, KeyRange, KvApi, Range};
///
/// // This function accepts a client or an embedded node.
/// async fn count(store: &impl KvApi, keys: KeyRange) -> Result<u64, Error> {
///     let range = Range { count_only: true, ..Range::new(keys) };
///     let answer = store.range_with(range, Consistency::default(), CallOptions::default()).await?;
///     Ok(answer.result.count)
/// }
/// ```
pub trait KvApi: Send + Sync {
    /// Reads one page of a range, even if it has no limit, and sets `more` if pairs remain. If the requested consistency
    /// level cannot be met, the read fails rather than falling back to a weaker one.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Consistency, KeyRange, KvApi, Range, SortBy};
    ///
    /// let jobs = Range::new(KeyRange::prefix("jobs/"));
    /// let oldest = Range { sort_by: SortBy::CreateRevision, limit: 1, ..jobs };
    /// let answer = store.range_with(oldest, Consistency::default(), CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer>;

    /// Sets a key. Returns the replaced pair if `put.prev_kv` is set.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KvApi, Put};
    ///
    /// let put = Put { key: "greeting".into(), value: "hello".into(), prev_kv: true, ..Put::default() };
    /// let replaced = store.put_with(put, CallOptions::default()).await?.result;
    /// # Ok(()) }
    /// ```
    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>>;

    /// Deletes a range of keys in one revision.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Delete, KeyRange, KvApi};
    ///
    /// let delete = Delete { keys: KeyRange::prefix("cache/"), prev_kv: false };
    /// let deleted = store.delete_with(delete, CallOptions::default()).await?.result.deleted;
    /// # Ok(()) }
    /// ```
    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>>;

    /// Compares keys, then runs one of two lists of operations, all in one revision.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KvApi, Op, Txn};
    ///
    /// // A transaction without conditions is an atomic batch.
    /// let then_ops = vec![Op::delete("jobs/42"), Op::put("done/42", "ok")];
    /// store.txn_with(Txn { then_ops, ..Txn::default() }, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>>;

    /// Discards the versions of keys that were superseded at or before `revision`. Older revisions
    /// cannot be read afterwards.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, KeyRange, KvApi};
    ///
    /// let revision = store.delete(KeyRange::prefix("cache/")).await?.header.revision;
    /// // The deleted values stay in the history until it is compacted.
    /// store.compact(revision, CallOptions::default()).await?;
    /// # Ok(()) }
    /// ```
    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>>;
}

/// Lease operations.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// # use quorate_client as quorate;
/// use quorate::{CallOptions, Grant, LeaseApi};
///
/// let grant = Grant { id: 0, ttl: Duration::from_secs(10), session: false };
/// let lease = store.grant(grant, CallOptions::default()).await?.result.id;
/// store.put("workers/1", "10.0.0.1:9000").lease(lease).await?;
/// // Revoking the lease deletes the key too.
/// store.revoke(lease, CallOptions::default()).await?;
/// # Ok(()) }
/// ```
pub trait LeaseApi: Send + Sync {
    /// Grants a lease.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, Grant, LeaseApi};
    ///
    /// // Without keep-alives, the key expires after a minute.
    /// let grant = Grant { id: 0, ttl: Duration::from_secs(60), session: false };
    /// let lease = store.grant(grant, CallOptions::default()).await?.result.id;
    /// store.put("reservations/42", "ann").lease(lease).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseExists` if the requested id is in use; `Overloaded` if there are too many leases.
    fn grant(&self, grant: Grant, options: CallOptions) -> impl AsyncResult<WriteAnswer<Granted>>;

    /// Revokes a lease and deletes its keys. The keys are deleted in a single revision, unless the lease has
    /// more than 10,000 of them.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// let answer = store.revoke(lease, CallOptions::default()).await?;
    /// println!("{} keys deleted", answer.result.deleted);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound`.
    fn revoke(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<WriteAnswer<Revoked>>;

    /// Renews a lease. On success, the lease will not expire until at least its full time to live has passed
    /// since the call began.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// loop {
    ///     let renewed = store.keep_alive(lease, CallOptions::default()).await?;
    ///     tokio::time::sleep(renewed.ttl / 3).await;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease has expired or was revoked.
    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> impl AsyncResult<KeptAlive>;

    /// Reads a lease's remaining time to live. If `keys_after` is set, the answer lists the attached keys
    /// that sort after it; pass an empty key to start from the beginning. A long list is truncated and has
    /// `more` set.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client, lease: u64) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// let info = store.time_to_live(lease, Some("".into()), CallOptions::default()).await?;
    /// println!("{:?} expire in {:?}", info.keys, info.remaining);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `LeaseNotFound`.
    fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        options: CallOptions,
    ) -> impl AsyncResult<LeaseInfo>;

    /// Lists up to `limit` leases with ids greater than `after`. A `limit` of 0 returns as many as fit in one
    /// answer.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{CallOptions, LeaseApi};
    ///
    /// for lease in store.leases(0, 100, CallOptions::default()).await?.leases {
    ///     println!("lease {} has {} keys", lease.id, lease.key_count);
    /// }
    /// # Ok(()) }
    /// ```
    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> impl AsyncResult<LeaseList>;
}

/// The administration of users and roles. While authentication is on, a client needs the role `root`, except to
/// ask about itself and to set its own password. An embedded node is trusted.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{Access, AuthApi, AuthChange, CallOptions, KeyRange, Permission};
///
/// let permission = Permission::new(Access::ReadWrite, KeyRange::prefix("shop/"));
/// for change in [
///     AuthChange::AddRole { role: "shop".into() },
///     AuthChange::GrantPermission { role: "shop".into(), permission },
///     AuthChange::AddUser { user: "checkout".into(), password: Some("open sesame".into()) },
///     AuthChange::GrantRole { user: "checkout".into(), role: "shop".into() },
/// ] {
///     store.change_auth(change, CallOptions::default()).await?;
/// }
/// # Ok(()) }
/// ```
///
/// These methods fail with [`Error::Refused`] if, for example, a user exists already.
pub trait AuthApi: Send + Sync {
    /// Makes one change. No request that begins after the answer is judged by the earlier permissions, unless it
    /// reads at a level that allows stale data.
    fn change_auth(&self, change: AuthChange, options: CallOptions) -> impl AsyncResult<()>;

    /// Reads whether authentication is enabled, and who the caller is.
    fn auth_status(&self, options: CallOptions) -> impl AsyncResult<AuthStatus>;

    /// Reads a user.
    fn user(&self, name: &str, options: CallOptions) -> impl AsyncResult<User>;

    /// Lists the names of the users, in order.
    fn users(&self, options: CallOptions) -> impl AsyncResult<Vec<String>>;

    /// Reads a role.
    fn role(&self, name: &str, options: CallOptions) -> impl AsyncResult<Role>;

    /// Lists the names of the roles, in order.
    fn roles(&self, options: CallOptions) -> impl AsyncResult<Vec<String>>;
}

/// A stream of watch updates. The stream ends after the first error.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// use futures::TryStreamExt;
/// # use quorate_client as quorate;
/// use quorate::WatchStream;
///
/// let mut updates: WatchStream = store.watch("config").await?;
/// while let Some(update) = updates.try_next().await? {
///     println!("{update:?}");
/// }
/// # Ok(()) }
/// ```
pub type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchUpdate, Error>> + Send>>;

/// Watch operations.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{Error, KeyRange, Watch, WatchApi, WatchStream};
///
/// // This function accepts a client or an embedded node.
/// async fn watch_config(store: &impl WatchApi) -> Result<WatchStream, Error> {
///     store.watch_with(Watch::new(KeyRange::prefix("config/"))).await
/// }
/// ```
pub trait WatchApi: Send + Sync {
    /// Watches a range of keys. The watch exists when this call returns, so the stream reports every later
    /// change, whenever it is first read. The first update is `Created`. If a client loses its connection, it
    /// resumes on another member without gaps or duplicates.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::{KeyRange, Watch, WatchApi};
    ///
    /// let deletions = Watch { no_put: true, ..Watch::new(KeyRange::prefix("workers/")) };
    /// let departures = store.watch_with(deletions).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `Invalid` or `TooLarge` for a bad request; `Overloaded` if the member has too many watches;
    /// `NotReady` or `ShuttingDown` if it serves none. A client tries other members until its timeout, and
    /// can also fail with `Connection` or `Deadline`.
    ///
    /// `Compacted` always comes from the stream, even if the start revision is already compacted, so that
    /// one place handles it. A node's stream also fails when the node stops.
    fn watch_with(&self, watch: Watch) -> impl AsyncResult<WatchStream>;
}

/// Builds the result of [`WatchApi::watch_with`] from a watch's first update and the later ones. The client
/// and the node both use it, so that they report each error in the same place.
#[doc(hidden)]
pub fn started_watch(first: Result<WatchUpdate, Error>, rest: WatchStream) -> Result<WatchStream, Error> {
    match first {
        Ok(created) => Ok(stream::iter([Ok(created)]).chain(rest).boxed()),
        Err(compacted @ Error::Compacted { .. }) => Ok(stream::iter([Err(compacted)]).boxed()),
        Err(error) => Err(error),
    }
}

/// The combined key-value, lease and watch API on which locks and elections are built.
pub trait Api: KvApi + LeaseApi + WatchApi + Clone + 'static {
    /// Returns the environment. Its clock must keep running while the machine is suspended, because lock
    /// holders rely on it.
    fn env(&self) -> &Env;

    /// The maximum number of permits per lock (`limits.lock_permits_max`).
    fn lock_permits_max(&self) -> u32;

    /// Whether calls fail over to another member when one stops. True for a client; false for an embedded
    /// node, which stops with its member.
    fn fails_over(&self) -> bool;

    /// Returns the state that all requests of this handle share.
    #[doc(hidden)]
    fn internals(&self) -> Internals<'_> {
        Internals::default()
    }

    /// Returns a client with the same settings that has not bound itself to a cluster yet.
    #[doc(hidden)]
    fn unbound(&self) -> Option<Self> {
        None
    }
}

/// The state that the requests of one client or embedded member share.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct Internals<'a> {
    /// The timeout of a call that sets none.
    pub default_timeout: Duration,
    /// The longest timeout that a call gets.
    pub timeout_max: Duration,
    /// The leases that an embedded member ends when it shuts down.
    pub holders: Option<&'a Holders>,
    /// The queues in which the updates of one key wait for each other.
    pub update_turns: Option<&'a Turns>,
    /// The leases of locks that could not be revoked.
    pub abandoned_leases: Option<&'a Abandoned>,
    /// The steps of those requests that differ between a client and a member.
    pub hooks: &'a dyn Hooks,
}

impl Internals<'_> {
    /// The time that a call gets if it asks for `timeout`. Requests that make several calls share it among them.
    pub fn timeout(self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.default_timeout).min(self.timeout_max)
    }
}

impl Default for Internals<'_> {
    fn default() -> Self {
        Internals {
            default_timeout: DEFAULT_TIMEOUT,
            timeout_max: Duration::MAX,
            holders: None,
            update_turns: None,
            abandoned_leases: None,
            hooks: &NoHooks,
        }
    }
}

/// The steps of locks, mirrors, updates and `ready` that a client and a member each do in their own way.
#[doc(hidden)]
pub trait Hooks: Sync {
    /// The part of an [`Error::Overloaded`]'s `retry_after` that locks and elections must wait for.
    fn required_backoff(&self, retry_after: Duration) -> Duration {
        retry_after
    }

    /// Returns a wait for the other writers that keep losing at `key`, if this store knows of any.
    fn wait_for_contenders(&self, _key: &Bytes) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Starts a watch that also reports its progress whenever `prompt` is notified, if this store has such watches.
    fn watch_prompted(
        &self,
        _watch: &Watch,
        _prompt: Arc<Notify>,
    ) -> Option<BoxFuture<'_, Result<WatchStream, Error>>> {
        None
    }

    /// Renews a lease together with others, at the latest `within` this time, if that saves this store any work. The
    /// result has the moment before the renewal was sent.
    fn renew_with_others(
        &self,
        _lease: LeaseId,
        _within: Duration,
        _timeout: Duration,
    ) -> Option<BoxFuture<'_, (Moment, Result<KeptAlive, Error>)>> {
        None
    }

    /// Returns a wait for the end of the outage or for the caller's turn to try, if this store knows of an outage.
    fn turn_in_outage(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }

    /// Completes a `ready` request whose read has succeeded. Returns false if the request must wait longer.
    fn confirm_ready(&self) -> bool {
        true
    }

    /// Grants a lease with an id of the caller's choice, and runs a transaction that uses it, in one round of
    /// replication. After a refusal, make the two writes separately, which gives each its own error.
    fn leased_txn(
        &self,
        _grant: Grant,
        _txn: Txn,
        _timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>> {
        Box::pin(async { Err(Error::Protocol("a lease must be granted before it is used".into())) })
    }
}

struct NoHooks;

impl Hooks for NoHooks {}
