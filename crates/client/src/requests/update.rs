//! `update` and `try_update`: read a key, compute its new value, and write that if the key has not changed.
//!
//! The loop repeats only after an answer that proves that nothing was written. Every other error ends it, so an
//! unknown outcome stays unknown and a change is never applied twice.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_types::{
    CallOptions, Compare, Error, KeyRange, KeyValue, LeaseId, Level, Op, Put, Range, Txn, TxnResult,
    WriteAnswer, error::printable,
};
use tokio::time::{Instant, sleep, timeout};

use super::{answer::Answer, steps::Steps};
use crate::{
    any_store::{AnyStore, erase},
    api::Api,
    call::retry::WRITE_TIME_MIN,
    turns::Turn,
};

/// After repeated conflicts, a pause lasts up to 2 to this power times as long as an attempt. Longer pauses would
/// starve a writer that has lost, because the winner does not pause at all.
const DOUBLINGS_MAX: u32 = 3;

/// The longest pause after a conflict.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The most time that is set aside for the next attempt. An attempt that took longer has probably waited for an election.
const ATTEMPT_MAX: Duration = Duration::from_millis(500);

/// An update keeps its turn for at least this long, however short the timeouts of the updates behind it are.
const STALL_MIN: Duration = Duration::from_secs(1);

/// A value to write, and its encoding.
pub(super) struct NewValue<T> {
    pub value: T,
    pub encoded: Bytes,
}

/// Computes the outcome of one attempt from the current pair.
type Change<'a, R> = Box<dyn FnMut(Option<KeyValue>) -> R + Send + 'a>;

/// Replaces a value with one that is computed from it, and resolves to the value that was written. Returned by
/// [`Client::update`](crate::Client::update).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// let leadership = store.elect("scheduler").await?;
/// let request = store.update("motto", |old| old.unwrap_or_default().to_ascii_uppercase());
/// let motto = request.guarded(&leadership).timeout(Duration::from_secs(1)).await?.result;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
pub struct UpdateRequest<'a, A, T = Bytes> {
    api: &'a A,
    key: Bytes,
    change: Change<'a, Result<NewValue<T>, Error>>,
    options: CallOptions,
}

impl<'a, A> UpdateRequest<'a, A> {
    #[doc(hidden)]
    pub fn new<V: Into<Bytes>>(
        api: &'a A,
        key: Bytes,
        mut change: impl FnMut(Option<Bytes>) -> V + Send + 'a,
    ) -> Self {
        Self::of_pair(api, key, Box::new(move |old| Ok(raw(change(old.map(|kv| kv.value))))))
    }
}

impl<'a, A, T> UpdateRequest<'a, A, T> {
    call_methods!();
    guard_method!();

    pub(super) fn of_pair(api: &'a A, key: Bytes, change: Change<'a, Result<NewValue<T>, Error>>) -> Self {
        UpdateRequest { api, key, change, options: CallOptions::default() }
    }
}

impl<'a, A: Api, T: Send + 'a> IntoFuture for UpdateRequest<'a, A, T> {
    type Output = Result<WriteAnswer<T>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            // The write checks what was read, so the read need not wait for a quorum.
            Update::begin(&erase(self.api), self.key, Level::LeaseOrIndex, self.options)
                .run(self.change)
                .await
        })
    }
}

/// Like [`UpdateRequest`], but resolves to `None` if the closure declines, and to the closure's error `E` if it
/// fails. Nothing is written then, and guards are not checked. Returned by
/// [`Client::try_update`](crate::Client::try_update).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// let start = |old: Option<quorate::Bytes>| old.filter(|state| state == "queued").map(|_| "running");
/// let request = store.try_update("jobs/42", |old| Ok::<_, quorate::Error>(start(old)));
/// let has_started = request.request_id("start-42").await?.is_some();
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
pub struct TryUpdateRequest<'a, A, T, E> {
    api: &'a A,
    key: Bytes,
    change: Change<'a, Result<Option<NewValue<T>>, E>>,
    options: CallOptions,
}

impl<'a, A, E> TryUpdateRequest<'a, A, Bytes, E> {
    #[doc(hidden)]
    pub fn new<V: Into<Bytes>>(
        api: &'a A,
        key: Bytes,
        mut change: impl FnMut(Option<Bytes>) -> Result<Option<V>, E> + Send + 'a,
    ) -> Self {
        Self::of_pair(api, key, Box::new(move |old| Ok(change(old.map(|kv| kv.value))?.map(raw))))
    }
}

impl<'a, A, T, E> TryUpdateRequest<'a, A, T, E> {
    call_methods!();
    guard_method!();

    pub(super) fn of_pair(
        api: &'a A,
        key: Bytes,
        change: Change<'a, Result<Option<NewValue<T>>, E>>,
    ) -> Self {
        TryUpdateRequest { api, key, change, options: CallOptions::default() }
    }
}

impl<'a, A: Api, T: Send + 'a, E: From<Error> + 'a> IntoFuture for TryUpdateRequest<'a, A, T, E> {
    type Output = Result<Option<WriteAnswer<T>>, E>;
    type IntoFuture = Answer<'a, Option<WriteAnswer<T>>, E>;

    fn into_future(self) -> Self::IntoFuture {
        let TryUpdateRequest { api, key, mut change, options } = self;
        let change = move |old| change(old).map_err(Unwritten::Failed)?.ok_or(Unwritten::Declined);
        Box::pin(async move {
            // No write checks the value on which the function declines.
            match Update::begin(&erase(api), key, Level::Linearizable, options).run(change).await {
                Ok(written) => Ok(Some(written)),
                Err(Unwritten::Declined) => Ok(None),
                Err(Unwritten::Failed(error)) => Err(error),
            }
        })
    }
}

/// Why a `try_update` has no write to report.
enum Unwritten<E> {
    Declined,
    Failed(E),
}

impl<E: From<Error>> From<Error> for Unwritten<E> {
    fn from(error: Error) -> Self {
        Unwritten::Failed(error.into())
    }
}

fn raw(value: impl Into<Bytes>) -> NewValue<Bytes> {
    let value = value.into();
    NewValue { encoded: value.clone(), value }
}

/// An update in progress.
struct Update<'a> {
    api: &'a AnyStore,
    key: Bytes,
    level: Level,
    steps: Steps,
    conflicts: u32,
    /// The key's lease, if the last attempt failed because that lease takes no writes.
    ended_lease: Option<LeaseId>,
}

impl<'a> Update<'a> {
    fn begin(api: &'a AnyStore, key: Bytes, level: Level, options: CallOptions) -> Self {
        Update { api, key, level, steps: Steps::begin(api, options), conflicts: 0, ended_lease: None }
    }

    async fn run<T, E: From<Error>>(
        mut self,
        mut change: impl FnMut(Option<KeyValue>) -> Result<NewValue<T>, E>,
    ) -> Result<WriteAnswer<T>, E> {
        let _turn = self.wait_for_turn().await?;
        loop {
            let began = Instant::now();
            let old = self.read().await?;
            let NewValue { value, encoded } = change(old.clone())?;
            if let Some(WriteAnswer { header, write, .. }) = self.replace(old, encoded).await? {
                return Ok(WriteAnswer { header, result: value, write });
            }
            self.back_off(began.elapsed().min(ATTEMPT_MAX)).await?;
        }
    }

    /// Waits for this handle's earlier updates of the key.
    fn wait_for_turn(&self) -> BoxFuture<'_, Result<Option<Turn<'a>>, Error>> {
        Box::pin(async move {
            let Some(turns) = self.api.update_turns() else { return Ok(None) };
            let (turn, time) = (turns.join(self.key.clone()), self.steps.left());
            // A write that begins just before the deadline would have an unknown outcome.
            let reserved = (time / 10).max(WRITE_TIME_MIN).min(time / 2);
            match timeout(time - reserved, turn.wait((time / 2).max(STALL_MIN))).await {
                Ok(()) => Ok(Some(turn)),
                Err(_) => Err(Error::deadline(format!(
                    "earlier updates of key {} in this handle's own queue",
                    printable(&self.key)
                ))),
            }
        })
    }

    fn read(&self) -> BoxFuture<'_, Result<Option<KeyValue>, Error>> {
        Box::pin(async move {
            let range = Range::new(KeyRange::key(self.key.clone()));
            Ok(self.api.range_with(range, self.level.into(), self.steps.unguarded()).await?.result.kvs.pop())
        })
    }

    /// Writes `value` if the key is still `old`. Returns `None` if it is not.
    fn replace(
        &mut self,
        old: Option<KeyValue>,
        value: Bytes,
    ) -> BoxFuture<'_, Result<Option<WriteAnswer<TxnResult>>, Error>> {
        Box::pin(async move {
            let key = self.key.clone();
            // Unlike the value and the version, the revision also differs after the key was deleted and created again.
            let (unchanged, lease) = match old {
                Some(old) => (Compare::mod_revision(old.key, old.mod_revision), old.lease),
                None => (Compare::missing(key.clone()), 0),
            };
            let put = Op::Put(Put { key, value, lease, prev_kv: false });
            let txn = Txn { compares: vec![unchanged], then_ops: vec![put], else_ops: Vec::new() };
            self.ended_lease = None;
            match self.api.txn_with(txn, self.steps.guarded()).await {
                Ok(answer) => Ok(answer.result.succeeded.then_some(answer)),
                // The key is about to be deleted with its lease. After a restore, that takes one more time to live.
                Err(Error::LeaseNotFound(lease)) => {
                    self.ended_lease = Some(lease);
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Pauses after a conflict. The pause is random, and proportional to the time of the last `attempt`, so that
    /// it suits both an embedded node and a distant cluster.
    fn back_off(&mut self, attempt: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let longest = attempt.saturating_mul(1 << self.conflicts.min(DOUBLINGS_MAX)).min(PAUSE_MAX);
            let pause = longest.mul_f64(f64::from(self.api.env().random() as u32) / f64::from(u32::MAX));
            self.conflicts = self.conflicts.saturating_add(1);
            let key = printable(&self.key);
            self.steps.check_time(pause + attempt, || match self.ended_lease {
            Some(lease) => format!(
                "key {key} to be deleted with its lease {lease}, which has ended or comes from a backup: put the key to \
                 replace its lease"
            ),
            None => format!("other writers to leave key {key} alone (conflicts: {})", self.conflicts),
        })?;
            sleep(pause).await;
            Ok(())
        })
    }
}
