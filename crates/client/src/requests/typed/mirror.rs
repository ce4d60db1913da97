//! Typed mirrors.

use std::{fmt, marker::PhantomData, time::Duration};

use bytes::Bytes;
use quorate_types::{Error, Level, Revision};
use serde::de::DeserializeOwned;

use super::{json::decode, read::Pair};
use crate::{
    api::Api,
    mirror as raw,
    requests::{answer::Answer, mirror},
};

/// Opens a [`Mirror`]. Returned by [`Typed::mirror`](super::Typed::mirror).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct MirrorRequest<'a, A, T> {
    request: mirror::MirrorRequest<'a, A>,
    values: PhantomData<fn() -> T>,
}

impl<'a, A, T> MirrorRequest<'a, A, T> {
    pub(super) fn new(api: &'a A, prefix: Bytes) -> Self {
        MirrorRequest { request: mirror::MirrorRequest::new(api, prefix), values: PhantomData }
    }

    /// Sets the consistency level of the first copy, as [for bytes](mirror::MirrorRequest::at).
    pub fn at(self, level: Level) -> Self {
        MirrorRequest { request: self.request.at(level), ..self }
    }

    /// Sets how much memory the copy may take, as [for bytes](mirror::MirrorRequest::bytes_max).
    pub fn bytes_max(self, bytes_max: usize) -> Self {
        MirrorRequest { request: self.request.bytes_max(bytes_max), ..self }
    }
}

impl<'a, A: Api, T: 'a> IntoFuture for MirrorRequest<'a, A, T> {
    type Output = Result<Mirror<T>, Error>;
    type IntoFuture = Answer<'a, Mirror<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(Mirror { raw: self.request.await?, values: PhantomData }) })
    }
}

/// A [`Mirror`](raw::Mirror) whose values have the type `T`.
///
/// Each value is decoded when it is read from a [`Snapshot`]. A value that is not a `T` fails only that read, and the
/// mirror keeps following the changes.
pub struct Mirror<T> {
    raw: raw::Mirror,
    values: PhantomData<fn() -> T>,
}

impl<T> Mirror<T> {
    /// Returns the current copy, which may lack a write that has just returned. This makes no request.
    pub fn snapshot(&self) -> Snapshot<T> {
        Snapshot::new(self.raw.snapshot())
    }

    /// Returns a copy that has every write that was acknowledged before this call.
    ///
    /// # Errors
    /// The same as [for bytes](raw::Mirror::sync).
    pub async fn sync(&self) -> Result<Snapshot<T>, Error> {
        self.raw.sync().await.map(Snapshot::new)
    }

    /// Waits for a change since this handle's last call, and returns the newest copy.
    ///
    /// # Errors
    /// The reason why the mirror has ended, as [for bytes](raw::Mirror::changed).
    pub async fn changed(&mut self) -> Result<Snapshot<T>, Error> {
        self.raw.changed().await.map(Snapshot::new)
    }

    /// The copy includes every write that was acknowledged at least this long ago.
    pub fn age(&self) -> Duration {
        self.raw.age()
    }

    /// Whether the mirror runs, and its [age](Mirror::age) is below five seconds.
    pub fn is_in_contact(&self) -> bool {
        self.raw.is_in_contact()
    }
}

impl<T> Clone for Mirror<T> {
    fn clone(&self) -> Self {
        Mirror { raw: self.raw.clone(), values: PhantomData }
    }
}

impl<T> fmt::Debug for Mirror<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.raw.fmt(f)
    }
}

/// All keys of a [`Mirror`] at one revision. It never changes, and is cheap to clone.
pub struct Snapshot<T> {
    raw: raw::Snapshot,
    values: PhantomData<fn() -> T>,
}

impl<T> Snapshot<T> {
    fn new(raw: raw::Snapshot) -> Self {
        Snapshot { raw, values: PhantomData }
    }

    /// The revision at which the store had exactly these keys under the prefix.
    pub fn revision(&self) -> Revision {
        self.raw.revision()
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.raw.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.raw.is_empty()
    }
}

impl<T: DeserializeOwned> Snapshot<T> {
    /// Decodes the value of a key, or returns `None` if the key does not exist. The key includes the prefix.
    ///
    /// # Errors
    /// [`Error::Decode`] if the value is not a `T`.
    pub fn value(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        self.raw.get(key).map(decode).transpose()
    }

    /// Decodes the pairs, in key order. A value that is not a `T` yields an error, and the iteration continues.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Result<Pair<T>, Error>> {
        self.raw.iter().cloned().map(Pair::try_from)
    }
}

impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Snapshot::new(self.raw.clone())
    }
}

impl<T> fmt::Debug for Snapshot<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.raw.fmt(f)
    }
}
