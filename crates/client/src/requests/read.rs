//! Reads: `get` and `range`.

use std::marker::PhantomData;

use bytes::Bytes;
use quorate_types::{
    CallOptions, Consistency, Error, Evidence, Header, KeyRange, KeyValue, Level, Range, RangeAnswer,
    Revision, Route,
};

use super::answer::Answer;
use crate::api::{AsyncResult, KvApi};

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

    /// The value as text, or `None` if the key does not exist.
    ///
    /// # Errors
    /// `Decode` if the value is not UTF-8.
    pub fn text(&self) -> Result<Option<&str>, Error> {
        self.kv.as_ref().map(KeyValue::text).transpose()
    }
}

impl From<RangeAnswer> for GetAnswer {
    fn from(RangeAnswer { header, result, evidence }: RangeAnswer) -> GetAnswer {
        GetAnswer { header, kv: result.kvs.into_iter().next(), evidence }
    }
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
    pub(super) api: &'a A,
    pub(super) range: Range,
    pub(super) after: Option<Bytes>,
    pub(super) consistency: Consistency,
    pub(super) options: CallOptions,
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

    pub(super) fn new(api: &'a A, keys: KeyRange) -> Self {
        let (range, consistency) = (Range::new(keys), Consistency::default());
        ReadRequest {
            api,
            range,
            after: None,
            consistency,
            options: CallOptions::default(),
            answer: PhantomData,
        }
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

impl<'a, A: KvApi, T> ReadRequest<'a, A, T> {
    pub(super) fn send(self) -> impl AsyncResult<RangeAnswer> + use<'a, A, T> {
        self.api.range_with(rest_of(self.range, self.after), self.consistency, self.options)
    }
}

/// Narrows a range to the keys that come `after` a key, in the range's own order.
pub(super) fn rest_of(range: Range, after: Option<Bytes>) -> Range {
    let Some(after) = after else { return range };

    let mut keys = range.keys.clone();
    if range.descending {
        keys.end = keys.end.into_iter().chain([after]).min();
    } else {
        keys.start = keys.start.max([&after[..], &[0]].concat().into());
    }

    // A member refuses a range that can have no key. A filter that nothing passes gets an empty answer instead.
    if keys.is_empty() || keys.single().is_some_and(Bytes::is_empty) {
        return Range { min_mod_revision: Revision::MAX, ..range };
    }
    Range { keys, ..range }
}

impl<'a, A> RangeRequest<'a, A> {
    /// Reads a range with the options that the builder lacks.
    #[doc(hidden)]
    pub fn of_range(api: &'a A, range: Range, consistency: Consistency, options: CallOptions) -> Self {
        ReadRequest { api, range, after: None, consistency, options, answer: PhantomData }
    }

    /// Returns one page of at most this many pairs. A page never exceeds the member's limits (by default 10,000 pairs
    /// and 3 MiB). If the result is truncated, `more` is set. Default: 0, which reads the whole range.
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

impl<'a, A: KvApi> IntoFuture for GetRequest<'a, A> {
    type Output = Result<GetAnswer, Error>;
    type IntoFuture = Answer<'a, GetAnswer>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.send().await.map(GetAnswer::from) })
    }
}
