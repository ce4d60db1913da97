//! `update`, `try_update` and `update_many`: read keys, compute their new values, and write those if no key has changed.

mod attempts;

use std::array;

use bytes::Bytes;
use quorate_types::{CallOptions, Error, IntoBytes, KeyValue, Level, WriteAnswer};

pub(super) use self::attempts::NewValue;
use self::attempts::Update;
use super::answer::Answer;
use crate::api::Api;

/// Computes the outcome of one attempt from the current pair.
type Change<'a, R> = Box<dyn FnMut(Option<KeyValue>) -> R + Send + 'a>;

/// Replaces a value with one that is computed from it, and resolves to the value that was written. Returned by
/// [`Client::update`](crate::Client::update).
///
/// Updates of one key through the same handle run one after another, and that wait counts toward the timeout. An
/// update that times out in this queue has written nothing.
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
    pub(super) fn new<V: IntoBytes>(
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
            Update::begin(&self.api.shared_backend(), vec![self.key], Level::LeaseOrIndex, self.options)
                .run_on_one(self.change)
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
    pub(super) fn new<V: IntoBytes>(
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
            match Update::begin(&api.shared_backend(), vec![key], Level::Linearizable, options)
                .run_on_one(change)
                .await
            {
                Ok(written) => Ok(Some(written)),
                Err(Unwritten::Declined) => Ok(None),
                Err(Unwritten::Failed(error)) => Err(error),
            }
        })
    }
}

/// Computes the new values of several keys from their current pairs. `None` stands for a missing key.
type ChangeMany<'a, T, E, const N: usize> =
    Box<dyn FnMut([Option<KeyValue>; N]) -> Result<[Option<NewValue<T>>; N], E> + Send + 'a>;

/// Replaces the values of `N` keys at one revision, and resolves to the values that were written. If the closure fails,
/// nothing is written, and guards are not checked. Returned by [`Client::update_many`](crate::Client::update_many).
#[must_use = "a request is sent when it is awaited"]
pub struct UpdateManyRequest<'a, A, T, E, const N: usize> {
    api: &'a A,
    keys: [Bytes; N],
    change: ChangeMany<'a, T, E, N>,
    options: CallOptions,
}

impl<'a, A, E, const N: usize> UpdateManyRequest<'a, A, Bytes, E, N> {
    pub(super) fn new<V: IntoBytes>(
        api: &'a A,
        keys: [Bytes; N],
        mut change: impl FnMut([Option<Bytes>; N]) -> Result<[Option<V>; N], E> + Send + 'a,
    ) -> Self {
        let change = move |old: [Option<KeyValue>; N]| {
            let new = change(old.map(|pair| Some(pair?.value)))?;
            Ok(new.map(|value| value.map(raw)))
        };
        Self::of_pairs(api, keys, Box::new(change))
    }
}

impl<'a, A, T, E, const N: usize> UpdateManyRequest<'a, A, T, E, N> {
    call_methods!();
    guard_method!();

    pub(super) fn of_pairs(api: &'a A, keys: [Bytes; N], change: ChangeMany<'a, T, E, N>) -> Self {
        UpdateManyRequest { api, keys, change, options: CallOptions::default() }
    }
}

impl<'a, A: Api, T: Send + 'a, E: From<Error> + 'a, const N: usize> IntoFuture
    for UpdateManyRequest<'a, A, T, E, N>
{
    type Output = Result<WriteAnswer<[Option<T>; N]>, E>;
    type IntoFuture = Answer<'a, WriteAnswer<[Option<T>; N]>, E>;

    fn into_future(self) -> Self::IntoFuture {
        let UpdateManyRequest { api, keys, mut change, options } = self;
        let change = move |old: &[Option<KeyValue>]| {
            let new = change(array::from_fn(|position| old[position].clone()))?;
            let encoded = new.iter().map(|new| Some(new.as_ref()?.encoded.clone())).collect();
            Ok((new.map(|new| Some(new?.value)), encoded))
        };
        Box::pin(async move {
            // No write checks the values on which the closure fails.
            Update::begin(&api.shared_backend(), keys.into(), Level::Linearizable, options).run(change).await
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

fn raw(value: impl IntoBytes) -> NewValue<Bytes> {
    let value = value.into_bytes();
    NewValue { encoded: value.clone(), value }
}
