//! Values of any type that serde can convert. Needs the feature `serde`.
//!
//! Values are stored as JSON, so `quorate get` and programs in other languages can read them. A stored value that
//! cannot be decoded results in [`Error::Decode`], which names the key, the type and the cause.
//!
//! Such a value fails a whole range, while a stream, a watch or a mirror reports it and continues. JSON lacks NaN and infinity,
//! so they are written as `null` and cannot be read back.
//!
//! ```no_run
//! # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct User {
//!     name: String,
//! }
//!
//! let users = store.typed::<User>();
//! users.put("users/1", &User { name: "Ann".into() }).await?;
//! if let Some(user) = users.get("users/1").await?.value() {
//!     println!("hello, {}", user.name);
//! }
//! # Ok(()) }
//! ```

mod json;
mod mirror;
mod read;
mod watch;

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use quorate_types::{Delete, Error, IntoBytes, KeyRange, KeyValue, Op, Put};
use serde::{Serialize, de::DeserializeOwned};

use self::json::{decode, encode};
pub use self::{
    mirror::{Mirror, MirrorRequest, Snapshot},
    read::{GetAnswer, Pair, RangeAnswer},
    watch::{Event, EventStream, WatchRequest},
};
use super::{
    read::ReadRequest,
    update::{NewValue, TryUpdateRequest, UpdateManyRequest, UpdateRequest},
    write::{DeleteRequest, PutRequest},
};

/// A client or a node `A` whose values have the type `T`. Returned by [`Client::typed`](crate::Client::typed).
/// Cheap to clone. Its requests have the same options as those for bytes.
///
/// ```
/// # use quorate_client as quorate;
/// use quorate::{Client, typed::Typed};
///
/// struct Shop {
///     prices: Typed<Client, u32>,
/// }
/// ```
pub struct Typed<A, T> {
    api: A,
    values: PhantomData<fn(T) -> T>,
}

impl<A, T> Typed<A, T> {
    pub(super) fn new(api: A) -> Self {
        Typed { api, values: PhantomData }
    }

    /// Deletes one key or a range of keys, like [`Client::delete`](crate::Client::delete), whatever their values are.
    pub fn delete(&self, keys: impl Into<KeyRange>) -> DeleteRequest<'_, A> {
        DeleteRequest::new(&self.api, Delete { keys: keys.into(), prev_kv: false })
    }
}

impl<A, T: DeserializeOwned> Typed<A, T> {
    /// Reads one key.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let price: Option<u32> = store.typed().get("prices/tea").await?.into_value();
    /// # Ok(()) }
    /// ```
    pub fn get(&self, key: impl IntoBytes) -> ReadRequest<'_, A, GetAnswer<T>> {
        ReadRequest::new(&self.api, KeyRange::key(key))
    }

    /// Reads a range of keys at one revision, like [`Client::range`](crate::Client::range). Fails if any of their
    /// values is not a `T`.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client::KeyRange;
    /// use futures::TryStreamExt;
    ///
    /// let prices = store.typed::<u32>().range(KeyRange::prefix("prices/")).stream().await?;
    /// let total = prices.try_fold(0, async |sum, pair| Ok(sum + pair.value)).await?;
    /// # Ok(()) }
    /// ```
    pub fn range(&self, keys: impl Into<KeyRange>) -> ReadRequest<'_, A, RangeAnswer<T>> {
        ReadRequest::new(&self.api, keys.into())
    }

    /// Streams the changes to one key or a range of keys, one event at a time.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt;
    ///
    /// let mut events = store.typed::<u32>().watch("prices/tea").await?;
    /// while let Some(event) = events.try_next().await? {
    ///     println!("tea costs {:?} since revision {}", event.value, event.revision);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch(&self, keys: impl Into<KeyRange>) -> WatchRequest<'_, A, T> {
        WatchRequest::new(&self.api, keys.into())
    }

    /// Copies all keys under a prefix into memory, and keeps the copy up to date.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let prices = store.typed::<u32>().mirror("prices/").await?;
    /// let tea: Option<u32> = prices.snapshot().value("prices/tea")?;
    /// # Ok(()) }
    /// ```
    pub fn mirror(&self, prefix: impl IntoBytes) -> MirrorRequest<'_, A, T> {
        MirrorRequest::new(&self.api, prefix.into_bytes())
    }
}

impl<A, T: Serialize> Typed<A, T> {
    /// Sets a key. With `prev_kv`, the result has the replaced value as bytes, whatever its type was.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// store.typed().put("offers/tea", &[250, 199]).ttl(Duration::from_secs(3600)).await?;
    /// # Ok(()) }
    /// ```
    pub fn put(&self, key: impl IntoBytes, value: &T) -> PutRequest<'_, A> {
        let mut request = PutRequest::new(&self.api, Put { key: key.into_bytes(), ..Put::default() });
        match encode(&request.write.key, value) {
            Ok(encoded) => request.write.value = encoded,
            Err(error) => request.refusal = Some(error),
        }
        request
    }

    /// Returns the operation that puts a value in a transaction.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client as quorate;
    /// use quorate::Compare;
    ///
    /// let seats = store.typed::<Vec<u32>>();
    /// store.txn().when(Compare::missing("orders/7")).then(seats.put_op("orders/7", &vec![14, 15])?).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value cannot be written as JSON.
    pub fn put_op(&self, key: impl IntoBytes, value: &T) -> Result<Op, Error> {
        let key = key.into_bytes();
        Ok(Op::put(key.clone(), encode(&key, value)?))
    }
}

impl<A, T: Serialize + DeserializeOwned> Typed<A, T> {
    /// Replaces a value with one that is computed from it, like [`Client::update`](crate::Client::update). A
    /// value that is not a `T` is left as it is, and the request fails.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let id = store.typed::<u64>().update("last-id", |old| old.unwrap_or(0) + 1).await?.result;
    /// # Ok(()) }
    /// ```
    pub fn update<'a>(
        &'a self,
        key: impl IntoBytes,
        mut change: impl FnMut(Option<T>) -> T + Send + 'a,
    ) -> UpdateRequest<'a, A, T> {
        let key = key.into_bytes();
        let name = key.clone();
        let change = move |old| new_value(&name, change(old_value(old)?));
        UpdateRequest::of_pair(&self.api, key, Box::new(change))
    }

    /// Like [`update`](Self::update), but `change` can decline with `Ok(None)` or fail with an error of its own.
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use quorate_client::Error;
    /// let stock = store.typed::<u32>();
    /// let take_one = |old: Option<u32>| Ok::<_, Error>(old.and_then(|left| left.checked_sub(1)));
    /// let is_sold_out = stock.try_update("stock/tea", take_one).await?.is_none();
    /// # Ok(()) }
    /// ```
    pub fn try_update<'a, E: From<Error>>(
        &'a self,
        key: impl IntoBytes,
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, E> + Send + 'a,
    ) -> TryUpdateRequest<'a, A, T, E> {
        let key = key.into_bytes();
        let name = key.clone();
        let change = move |old| Ok(change(old_value(old)?)?.map(|new| new_value(&name, new)).transpose()?);
        TryUpdateRequest::of_pair(&self.api, key, Box::new(change))
    }

    /// Replaces the values of several keys at once, like [`Client::update_many`](crate::Client::update_many).
    ///
    /// ```no_run
    /// # type AnyError = Box<dyn std::error::Error + Send + Sync>;
    /// # async fn example(store: &quorate_client::Client) -> Result<(), AnyError> {
    /// store.typed::<u64>().update_many(["ann", "bob"], |[ann, bob]| -> Result<_, AnyError> {
    ///     let left = ann.unwrap_or(0).checked_sub(30).ok_or("not enough money")?;
    ///     Ok([Some(left), Some(bob.unwrap_or(0) + 30)])
    /// }).await?;
    /// # Ok(()) }
    /// ```
    pub fn update_many<'a, E: From<Error>, const N: usize>(
        &'a self,
        keys: [impl IntoBytes; N],
        mut change: impl FnMut([Option<T>; N]) -> Result<[Option<T>; N], E> + Send + 'a,
    ) -> UpdateManyRequest<'a, A, T, E, N> {
        let keys: [Bytes; N] = keys.map(IntoBytes::into_bytes);
        let names = keys.clone();
        let change = move |old| {
            let new = change(convert_each(old, |_, pair| decode(&pair))?)?;
            Ok(convert_each(new, |position, value| new_value(&names[position], value))?)
        };
        UpdateManyRequest::of_pairs(&self.api, keys, Box::new(change))
    }
}

/// Converts the values that are present. `convert` also receives their position.
fn convert_each<T, U, const N: usize>(
    values: [Option<T>; N],
    convert: impl Fn(usize, T) -> Result<U, Error>,
) -> Result<[Option<U>; N], Error> {
    let mut converted = [const { None }; N];
    for (position, value) in values.into_iter().enumerate() {
        converted[position] = value.map(|value| convert(position, value)).transpose()?;
    }
    Ok(converted)
}

fn old_value<T: DeserializeOwned>(old: Option<KeyValue>) -> Result<Option<T>, Error> {
    old.as_ref().map(decode).transpose()
}

fn new_value<T: Serialize>(key: &[u8], value: T) -> Result<NewValue<T>, Error> {
    Ok(NewValue { encoded: encode(key, &value)?, value })
}

impl<A: Clone, T> Clone for Typed<A, T> {
    fn clone(&self) -> Self {
        Typed::new(self.api.clone())
    }
}

impl<A, T> fmt::Debug for Typed<A, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::any::type_name::<Self>())
    }
}
