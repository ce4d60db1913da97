//! Reads a range that may exceed a page, as one answer or as a stream. Raw and typed ranges share these methods.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use quorate_types::{
    CallOptions, Consistency, Error, ErrorClass, IntoBytes, KeyValue, Limit, Range, RangeAnswer, Revision,
    Scan, SortBy,
};
use tokio::time::{Instant, timeout};

#[cfg(feature = "serde")]
use super::typed;
use super::{
    answer::Answer,
    methods::Store,
    read::{RangeRequest, ReadRequest, rest_of},
};
use crate::{ScanStream, api::AsyncResult, backend::SharedBackend};

/// The memory that the answer to a range without a limit may take. A larger range must be streamed.
const WHOLE_RANGE_BYTES_MAX: usize = 256 << 20;

/// Defines the methods of a range whose pairs have the type `$pair`.
macro_rules! list_methods {
    ($pair:ty, $convert:expr) => {
        /// Continues after this key, which is usually the last one of the previous page. With
        /// [`descending`](Self::descending), the lower keys follow.
        pub fn after(mut self, key: impl IntoBytes) -> Self {
            self.after = Some(key.into_bytes());
            self
        }

        /// Lists the highest key first.
        pub fn descending(mut self) -> Self {
            self.range.descending = true;
            self
        }

        /// Counts the keys, whatever the `limit` is, without reading their values.
        pub fn count(mut self) -> impl AsyncResult<u64> {
            self.range.count_only = true;
            let counting = self.send();
            async move { Ok(counting.await?.result.count) }
        }

        /// Streams all pairs, or as many as the `limit` allows, at one revision. The timeout applies to each part of the
        /// stream. If a member fails, a client continues on another one.
        ///
        /// # Errors
        /// The same as for any read. The stream can also end with [`Error::Compacted`] if its revision is compacted.
        pub fn stream(self) -> impl AsyncResult<PairStream<$pair>> {
            let starting = Listing::of(self).start();
            async move {
                let (revision, pairs) = starting.await?;
                Ok(PairStream { revision, pairs, convert: $convert })
            }
        }
    };
}

impl<A: Store> RangeRequest<'_, A> {
    list_methods!(KeyValue, Ok);
}

#[cfg(feature = "serde")]
impl<A: Store, T: serde::de::DeserializeOwned> ReadRequest<'_, A, typed::RangeAnswer<T>> {
    list_methods!(typed::Pair<T>, typed::Pair::try_from);
}

impl<'a, A: Store> IntoFuture for RangeRequest<'a, A> {
    type Output = Result<RangeAnswer, Error>;
    type IntoFuture = Answer<'a, RangeAnswer>;

    fn into_future(self) -> Self::IntoFuture {
        Listing::of(self).into_answer()
    }
}

#[cfg(feature = "serde")]
impl<'a, A: Store, T: serde::de::DeserializeOwned + 'a> IntoFuture
    for ReadRequest<'a, A, typed::RangeAnswer<T>>
{
    type Output = Result<typed::RangeAnswer<T>, Error>;
    type IntoFuture = Answer<'a, typed::RangeAnswer<T>>;

    fn into_future(self) -> Self::IntoFuture {
        let reading = Listing::of(self).into_answer();
        Box::pin(async move { typed::RangeAnswer::decode(reading.await?) })
    }
}

/// The pairs of a range at one revision. The list is complete if the stream ends without an error. A typed stream reports
/// a value of another type and continues. Any other error ends it.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client::KeyRange;
/// use futures::TryStreamExt;
///
/// let mut users = store.range(KeyRange::prefix("users/")).stream().await?;
/// while let Some(user) = users.try_next().await? {
///     println!("{:?} at revision {}", user.key, users.revision());
/// }
/// # Ok(()) }
/// ```
#[must_use = "a stream does nothing unless it is read"]
pub struct PairStream<P = KeyValue> {
    revision: Revision,
    pairs: RawPairs,
    convert: fn(KeyValue) -> Result<P, Error>,
}

type RawPairs = BoxStream<'static, Result<KeyValue, Error>>;

impl<P> PairStream<P> {
    /// The revision at which all pairs are read. To see every later change, watch from the next one.
    pub fn revision(&self) -> Revision {
        self.revision
    }
}

impl<P> Stream for PairStream<P> {
    type Item = Result<P, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.pairs.poll_next_unpin(cx).map(|next| Some(next?.and_then(self.convert)))
    }
}

impl<P> fmt::Debug for PairStream<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PairStream").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// A read of a range in progress.
struct Listing {
    api: SharedBackend,
    range: Range,
    /// The last key that was delivered.
    after: Option<Bytes>,
    consistency: Consistency,
    options: CallOptions,
    /// The rest of the answer to the last request.
    chunks: ScanStream,
    /// Whether that answer ends before the range does.
    is_truncated: bool,
    /// Whether that answer has delivered a pair. Only then is it resumed if it breaks, so the retries are bounded.
    has_advanced: bool,
}

impl Listing {
    fn of<A: Store, T>(request: ReadRequest<'_, A, T>) -> Listing {
        let ReadRequest { api, range, after, consistency, options, .. } = request;
        Listing {
            api: api.shared_backend(),
            range,
            after,
            consistency,
            options,
            chunks: stream::empty().boxed(),
            is_truncated: false,
            has_advanced: false,
        }
    }

    /// Reads one page if the range has a limit, and all pairs otherwise. The first page supplies the revision, the count
    /// and the evidence.
    fn into_answer(mut self) -> Answer<'static, RangeAnswer> {
        Box::pin(async move {
            let began = Instant::now();
            let first = rest_of(self.range.clone(), self.after.clone());
            let mut answer = self.api.range_with(first, self.consistency, self.options.clone()).await?;
            if self.range.limit > 0 || !answer.result.more {
                return Ok(answer);
            }

            // Only the order of keys says where the next page begins.
            if self.range.sort_by != SortBy::Key {
                let (pairs, count) = (answer.result.kvs.len(), answer.result.count as usize);
                return Err(Error::too_large(Limit::SortedPairs, pairs, count));
            }

            self.after = answer.result.kvs.last().map(|last| last.key.clone()).or(self.after);
            self.fix_revision(answer.header.revision);

            let time_left = self.api.timeout(self.options.timeout).saturating_sub(began.elapsed());
            let appending = async {
                let (_, rest) = self.start().await?;
                append(&mut answer.result.kvs, rest).await
            };
            timeout(time_left, appending).await.map_err(|_| Error::deadline("the rest of the range"))??;

            answer.result.more = false;
            Ok(answer)
        })
    }

    fn start(mut self) -> Answer<'static, (Revision, RawPairs)> {
        Box::pin(async move {
            self.request_rest().await?;
            let Range { revision, limit, .. } = self.range;
            let limit = if limit == 0 { usize::MAX } else { limit as usize };

            let chunks = stream::try_unfold(self, |mut listing| async move {
                Ok::<_, Error>(
                    listing.next_chunk().await?.map(|chunk| (stream::iter(chunk).map(Ok), listing)),
                )
            });
            Ok((revision, chunks.try_flatten().take(limit).boxed()))
        })
    }

    /// Asks for the pairs that have not been delivered. The first answer fixes the revision.
    async fn request_rest(&mut self) -> Result<(), Error> {
        let rest = rest_of(self.range.clone(), self.after.clone());
        let options = self.options.clone();
        self.has_advanced = false;

        // A scan visits each key only once, but it cannot go backwards or filter.
        let header = if rest.descending || rest.has_revision_bounds() {
            let RangeAnswer { header, result, .. } =
                self.api.range_with(rest, self.consistency, options).await?;
            self.is_truncated = result.more;
            self.chunks = stream::iter([Ok(result.kvs)]).boxed();
            header
        } else {
            let scan = Scan { keys: rest.keys, revision: rest.revision, keys_only: rest.keys_only };
            let answer = self.api.scan(scan, self.consistency, options).await?;
            self.chunks = answer.chunks;
            answer.header
        };

        self.fix_revision(header.revision);
        Ok(())
    }

    /// Makes all further requests read at `revision`, unless the revision is already fixed.
    fn fix_revision(&mut self, revision: Revision) {
        if self.range.revision == 0 {
            self.range.revision = revision;
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        loop {
            match self.chunks.try_next().await {
                Ok(Some(chunk)) => {
                    if let Some(last) = chunk.last() {
                        self.after = Some(last.key.clone());
                        self.has_advanced = true;
                    }
                    return Ok(Some(chunk));
                }
                Ok(None) if self.is_truncated => {}
                Err(error) if self.has_advanced && error.is_temporary(self.api.fails_over()) => {}
                end => return end,
            }
            self.request_rest().await?;
        }
    }
}

/// Appends `rest` to `pairs`, and fails once they exceed [`WHOLE_RANGE_BYTES_MAX`] together.
async fn append(pairs: &mut Vec<KeyValue>, mut rest: RawPairs) -> Result<(), Error> {
    let memory_of = |pair: &KeyValue| size_of::<KeyValue>() + pair.key.len() + pair.value.len();
    let mut bytes: usize = pairs.iter().map(memory_of).sum();

    while let Some(pair) = rest.try_next().await? {
        bytes += memory_of(&pair);
        if bytes > WHOLE_RANGE_BYTES_MAX {
            return Err(Error::too_large(Limit::WholeRangeBytes, WHOLE_RANGE_BYTES_MAX, bytes));
        }
        pairs.push(pair);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_whole_range_fails_above_its_limit_and_points_to_streaming() {
        let value = Bytes::from(vec![0; 1 << 20]);
        let pair =
            KeyValue { key: "k".into(), value, create_revision: 2, mod_revision: 2, version: 1, lease: 0 };
        let rest = |count| stream::repeat(Ok(pair.clone())).take(count).boxed();

        assert_eq!(append(&mut vec![pair.clone()], rest(254)).await, Ok(()));

        let error = append(&mut vec![pair.clone()], rest(255)).await.unwrap_err();
        assert_eq!(error.limit(), Some(Limit::WholeRangeBytes));
        assert!(error.to_string().contains("stream it"), "{error}");
    }
}
