//! A key that exists while its process runs, and is put again whenever it has vanished.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_types::{CallOptions, Error, Guard, Put};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{KeptLease, backoff::Backoff, keeper::SharedLease, tenure::entry_deleted};
use crate::api::Api;

/// How often the key is read, in case its watch is stuck.
const READ_INTERVAL: Duration = Duration::from_secs(60);

/// The key's lease, while the key is known to exist.
type Current<A> = Arc<Mutex<Option<Arc<SharedLease<A>>>>>;

/// Keeps a key in the store. Dropping it deletes the key in the background.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let registration = store.register("services/web1", "10.0.0.1:9000").await?;
/// tokio::signal::ctrl_c().await.expect("cannot listen for Ctrl-C");
/// registration.end().await;
/// # Ok(()) }
/// ```
#[must_use = "the key is deleted when this is dropped: keep it in a variable"]
pub struct Registration<A: Api> {
    current: Current<A>,
    stop: DropGuard,
    task: JoinHandle<()>,
}

impl<A: Api> Registration<A> {
    pub(crate) async fn start(api: &A, put: Put, ttl: Duration) -> Result<Self, Error> {
        let (current, stop) = (Current::default(), CancellationToken::new());
        let lease = KeptLease::grant(api, ttl, CallOptions::default()).await?;
        let mut keeper = Keeper { put, lease, current: current.clone() };
        let (entry, stopped) = (keeper.put().await?, stop.clone());
        let task = tokio::spawn(async move {
            stopped.run_until_cancelled(keeper.keep(entry)).await;
            keeper.lease.end().await;
        });
        Ok(Registration { current, stop: stop.drop_guard(), task })
    }

    /// Whether the key exists, as far as this process can tell. False during an outage that outlasts the time to live.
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

struct Keeper<A: Api> {
    put: Put,
    lease: KeptLease<A>,
    current: Current<A>,
}

impl<A: Api> Keeper<A> {
    /// Puts the key, and returns it with the revision that created it.
    async fn put(&mut self) -> Result<Guard, Error> {
        let api = self.lease.api().clone();
        let put =
            |lease| api.put_with(Put { lease, prev_kv: true, ..self.put.clone() }, CallOptions::default());
        let answer = match put(self.lease.id()).await {
            Err(Error::LeaseNotFound(_)) => {
                self.lease = KeptLease::grant(&api, self.lease.ttl(), CallOptions::default()).await?;
                put(self.lease.id()).await?
            }
            answer => answer?,
        };
        *self.current.lock() = Some(self.lease.share());
        let created = answer.result.map_or(answer.header.revision, |previous| previous.create_revision);
        Ok(Guard { owner_key: self.put.key.clone(), fencing_token: created })
    }

    /// Runs until it is dropped. A key that another process has overwritten is left alone while it exists.
    async fn keep(&mut self, mut entry: Guard) {
        loop {
            tokio::select! {
                () = self.lease.ended() => {}
                () = entry_deleted(self.lease.api(), &entry, READ_INTERVAL) => {}
            }
            *self.current.lock() = None;
            tracing::warn!(key = ?self.put.key, "a registered key is gone: putting it again");
            entry = self.put_again().await;
        }
    }

    /// Even a refusal can pass, for example when an operator restores a permission.
    async fn put_again(&mut self) -> Guard {
        let (mut backoff, mut logged) = (Backoff::default(), None);
        loop {
            let error = match self.put().await {
                Ok(entry) => return entry,
                Err(error) => error,
            };
            if logged.replace(error.reason()) != Some(error.reason()) {
                tracing::warn!(key = ?self.put.key, %error, "cannot register a key: trying again");
            }
            backoff.pause(self.lease.api(), &error).await;
        }
    }
}
