//! Typed watches.

use std::marker::PhantomData;

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use quorate_types::{ClusterId, Error, KeyRange, Revision, WatchEvent, WatchUpdate};
use serde::de::DeserializeOwned;

use super::json::decode;
use crate::{
    api::WatchApi,
    requests::{answer::Answer, watch},
};

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event<T> {
    /// The key.
    pub key: Bytes,
    /// The revision of the change. The changes of one transaction have the same revision.
    pub revision: Revision,
    /// The new value. `None` if the key was deleted.
    pub value: Option<T>,
    /// The previous value, if the key had one and the watch asked for it with [`WatchRequest::prev_kv`].
    pub prev_value: Option<T>,
}

impl<T: DeserializeOwned> TryFrom<WatchEvent> for Event<T> {
    type Error = Error;

    fn try_from(WatchEvent { deleted, kv, prev_kv }: WatchEvent) -> Result<Self, Error> {
        let value = (!deleted).then(|| decode(&kv)).transpose()?;
        let prev_value = prev_kv.as_ref().map(decode).transpose()?;
        Ok(Event { key: kv.key, revision: kv.mod_revision, value, prev_value })
    }
}

/// The events of a typed watch. An event with a value that is not a `T` becomes an [`Error::Decode`], and the
/// stream continues, since a new watch would only meet the same value again. Any other error ends the stream.
pub type EventStream<T> = BoxStream<'static, Result<Event<T>, Error>>;

/// Opens an [`EventStream`]. Returned by [`Typed::watch`](super::Typed::watch).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct WatchRequest<'a, A, T> {
    request: watch::WatchRequest<'a, A>,
    values: PhantomData<fn() -> T>,
}

impl<'a, A, T> WatchRequest<'a, A, T> {
    pub(super) fn new(api: &'a A, keys: KeyRange) -> Self {
        WatchRequest { request: watch::WatchRequest::new(api, keys), values: PhantomData }
    }

    /// Starts with the changes at this revision, which may be in the past or in the future. Default: the next
    /// change.
    pub fn from_revision(self, revision: Revision) -> Self {
        WatchRequest { request: self.request.from_revision(revision), ..self }
    }

    /// Makes the watch fail in any cluster but `id`. See
    /// [`requests::WatchRequest::in_cluster`](crate::requests::WatchRequest::in_cluster).
    pub fn in_cluster(self, id: ClusterId) -> Self {
        WatchRequest { request: self.request.in_cluster(id), ..self }
    }

    /// Includes the previous value in each event, unless it has been compacted.
    pub fn prev_kv(self) -> Self {
        WatchRequest { request: self.request.prev_kv(), ..self }
    }
}

impl<'a, A: WatchApi, T: DeserializeOwned + 'static> IntoFuture for WatchRequest<'a, A, T> {
    type Output = Result<EventStream<T>, Error>;
    type IntoFuture = Answer<'a, EventStream<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let events = self.request.await?.flat_map(|update| stream::iter(events_of(update)));
            Ok(events.map(|event| event.and_then(Event::try_from)).boxed())
        })
    }
}

fn events_of(update: Result<WatchUpdate, Error>) -> Vec<Result<WatchEvent, Error>> {
    match update {
        Ok(WatchUpdate::Events { events, .. }) => events.into_iter().map(Ok).collect(),
        Ok(WatchUpdate::Created(_) | WatchUpdate::Progress(_)) => Vec::new(),
        Err(error) => vec![Err(error)],
    }
}
