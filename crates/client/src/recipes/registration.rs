//! A key that exists while its process runs, and is put again whenever it has vanished.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_types::{
    CallOptions, Compare, Error, ErrorClass, KeyRange, KeyValue, Op, OpResult, Put, Range, Txn,
};
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    backoff::Backoff,
    keeper::{OwnedLease, SharedLease},
    own_key::follow,
};
use crate::{api::Api, backend::SharedBackend, holders::dismissal};

/// The key's lease, while the key is known to be on it.
type Current = Arc<Mutex<Option<Arc<SharedLease>>>>;

/// Keeps a key in the store. Dropping it deletes the key in the background.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let registration = store.register("services/web1", "10.0.0.1:9000").await?;
/// tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C");
/// registration.end().await;
/// # Ok(()) }
/// ```
#[must_use = "the key is deleted when this is dropped: write `let _name =`, not `let _ =`"]
pub struct Registration<A: Api> {
    current: Current,
    stop: DropGuard,
    task: JoinHandle<()>,
    store: PhantomData<fn() -> A>,
}

impl<A: Api> Registration<A> {
    pub(crate) async fn start(
        api: &A,
        put: Put,
        ttl: Duration,
        timeout: Option<Duration>,
    ) -> Result<Self, Error> {
        let current = Current::default();
        let stop = CancellationToken::new();
        let task =
            RegisteredKey::start(api.shared_backend(), put, ttl, timeout, current.clone(), stop.clone())
                .await?;
        Ok(Registration { current, stop: stop.drop_guard(), task, store: PhantomData })
    }

    /// Whether the key exists, as far as this process can tell. False during an outage that outlasts the time to live,
    /// and while another client's put has replaced the key.
    pub fn is_registered(&self) -> bool {
        self.current.lock().as_ref().is_some_and(|lease| !lease.remaining().is_zero())
    }

    /// Deletes the key, and waits for the answer. If the cluster does not answer, the key is left to expire.
    pub async fn end(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

impl<A: Api> fmt::Debug for Registration<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration").field("is_registered", &self.is_registered()).finish_non_exhaustive()
    }
}

/// A timeout that several calls share. Without one, each call has the usual timeout.
#[derive(Clone, Copy)]
struct TimeLimit {
    began: Instant,
    timeout: Option<Duration>,
}

impl TimeLimit {
    fn left(self) -> Option<Duration> {
        self.timeout.map(|timeout| timeout.saturating_sub(self.began.elapsed()))
    }

    fn options(self) -> CallOptions {
        CallOptions { timeout: self.left(), ..CallOptions::default() }
    }
}

/// The key of a [`Registration`], as its background task keeps it.
struct RegisteredKey {
    put: Put,
    lease: OwnedLease,
    current: Current,
}

impl RegisteredKey {
    /// Puts the key, and returns the task that keeps it until `stop` is cancelled.
    fn start(
        api: SharedBackend,
        put: Put,
        ttl: Duration,
        timeout: Option<Duration>,
        current: Current,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<JoinHandle<()>, Error>> {
        Box::pin(async move {
            let (limit, mut backoff) = (TimeLimit { began: Instant::now(), timeout }, Backoff::default());
            let mut key = loop {
                let error = match RegisteredKey::first_put(&api, put.clone(), ttl, &current, limit).await {
                    Ok(key) => break key,
                    Err(error) => error,
                };

                // A slow cluster can take longer than a call may, or than the lease lives.
                let may_pass = error.is_outage(api.fails_over()) || matches!(error, Error::LeaseNotFound(_));
                let Some(left) = limit.left().filter(|left| may_pass && !left.is_zero()) else {
                    return Err(error);
                };
                tokio::time::timeout(left, backoff.pause(&api, &error)).await.map_err(|_| error)??;
            };

            let task = tokio::spawn(async move {
                let dismissed = dismissal(api.holders());
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    () = dismissed => {}
                    _ = key.keep() => {}
                }

                // Revoking the lease deletes the key.
                key.lease.revoke().await;
            });
            Ok(task)
        })
    }

    async fn first_put(
        api: &SharedBackend,
        put: Put,
        ttl: Duration,
        current: &Current,
        limit: TimeLimit,
    ) -> Result<RegisteredKey, Error> {
        let lease = OwnedLease::grant(api, ttl, limit.options()).await?;
        let mut key = RegisteredKey { put, lease, current: current.clone() };
        key.put(&[], limit).await?;
        Ok(key)
    }

    /// Puts the key if `compares` hold, and records whether the key is now this process's own.
    async fn put(&mut self, compares: &[Compare], limit: TimeLimit) -> Result<(), Error> {
        // Both branches read the key, to find out whose it is.
        let api = self.lease.api().clone();
        let get = Op::Range(Range::new(KeyRange::key(self.put.key.clone())));
        let put = |lease| {
            let then_ops = vec![Op::Put(Put { lease, ..self.put.clone() }), get.clone()];
            let txn = Txn { compares: compares.to_vec(), then_ops, else_ops: vec![get.clone()] };
            api.txn_with(txn, limit.options())
        };

        // The lease may have expired during an outage. The key then gets a new one.
        let answer = match put(self.lease.id()).await {
            Err(Error::LeaseNotFound(_)) => {
                self.lease = OwnedLease::grant(&api, self.lease.ttl(), limit.options()).await?;
                put(self.lease.id()).await?
            }
            answer => answer?,
        };

        let found = match answer.result.results.last() {
            Some(OpResult::Range(found)) => found.kvs.first(),
            _ => None,
        };
        let kv = found.ok_or_else(|| Error::Protocol("the answer lacks the registered key".into()))?;

        *self.current.lock() = (kv.lease == self.lease.id()).then(|| self.lease.share());
        Ok(())
    }

    /// Puts the key again whenever it is gone, until an embedded member ends. A key that another process has overwritten is
    /// left alone while it exists.
    async fn keep(&mut self) -> Result<!, Error> {
        loop {
            // Wait until the key is gone, or has changed hands.
            let is_own = self.current.lock().is_some();
            let lease = self.lease.id();
            let has_same_owner =
                |found: Option<&KeyValue>| found.is_some_and(|kv| (kv.lease == lease) == is_own);
            tokio::select! {
                () = self.lease.ended(), if is_own => {}
                () = follow(self.lease.api(), &self.put.key, self.lease.ttl(), has_same_owner) => {}
            }

            // Stop reporting the key as registered before the put, which may take long.
            if self.current.lock().take().is_some() {
                tracing::warn!(key = ?self.put.key, "a registered key is gone or overwritten: putting it again once it is missing");
            }
            self.put_again().await?;
        }
    }

    /// Puts the key if it is missing. Retries after every error, because even a refusal can end, for example when an
    /// operator restores a permission.
    async fn put_again(&mut self) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        let mut logged = None;

        loop {
            let no_limit = TimeLimit { began: Instant::now(), timeout: None };
            let Err(error) = self.put(&[Compare::missing(self.put.key.clone())], no_limit).await else {
                return Ok(());
            };

            // Warn only when the reason changes.
            let previous = logged.replace(error.reason());
            if previous != Some(error.reason()) {
                tracing::warn!(key = ?self.put.key, %error, "cannot register a key: trying again");
            }
            backoff.pause(self.lease.api(), &error).await?;
        }
    }
}
