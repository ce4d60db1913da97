//! The answers to typed reads.

use bytes::Bytes;
use quorate_types::{Error, Evidence, Header, KeyValue, LeaseId, RangeResult, Revision};
use serde::de::DeserializeOwned;

use super::json::decode;
use crate::{
    api::KvApi,
    requests::{answer::Answer, read::ReadRequest},
};

/// A [`KeyValue`] whose value is a `T`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pair<T> {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: T,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision of the last change.
    pub mod_revision: Revision,
    /// The number of writes since the key was created, including that one.
    pub version: u64,
    /// The key's lease, or 0 if it has none.
    pub lease: LeaseId,
}

/// Decodes a pair that came from elsewhere, such as a transaction or a scan.
impl<T: DeserializeOwned> TryFrom<KeyValue> for Pair<T> {
    type Error = Error;

    fn try_from(kv: KeyValue) -> Result<Self, Error> {
        let value = decode(&kv)?;
        let KeyValue { key, create_revision, mod_revision, version, lease, .. } = kv;
        Ok(Pair { key, value, create_revision, mod_revision, version, lease })
    }
}

/// The answer to [`Typed::get`](super::Typed::get).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GetAnswer<T> {
    /// The member that answered, and its revision.
    pub header: Header,
    /// The key with its value and revisions. `None` if the key does not exist.
    pub kv: Option<Pair<T>>,
    /// The consistency level of the answer, with its proof.
    pub evidence: Evidence,
}

impl<T> GetAnswer<T> {
    /// The value. `None` if the key does not exist.
    pub fn value(&self) -> Option<&T> {
        self.kv.as_ref().map(|kv| &kv.value)
    }

    /// Takes the value out of the answer. `None` if the key does not exist.
    pub fn into_value(self) -> Option<T> {
        self.kv.map(|kv| kv.value)
    }
}

impl<'a, A: KvApi, T: DeserializeOwned + 'a> IntoFuture for ReadRequest<'a, A, GetAnswer<T>> {
    type Output = Result<GetAnswer<T>, Error>;
    type IntoFuture = Answer<'a, GetAnswer<T>>;

    fn into_future(self) -> Self::IntoFuture {
        let reading = self.send();
        Box::pin(async move {
            let crate::GetAnswer { header, kv, evidence } = reading.await?.into();
            Ok(GetAnswer { header, kv: kv.map(Pair::try_from).transpose()?, evidence })
        })
    }
}

/// The answer to [`Typed::range`](super::Typed::range).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeAnswer<T> {
    /// The member that answered, and its revision.
    pub header: Header,
    /// The pairs, in the order of their keys.
    pub kvs: Vec<Pair<T>>,
    /// The number of keys in the range, including those that a limit has cut off.
    pub count: u64,
    /// Whether a limit has cut off some of the pairs.
    pub more: bool,
    /// The consistency level of the answer, with its proof.
    pub evidence: Evidence,
}

impl<A, T> ReadRequest<'_, A, RangeAnswer<T>> {
    /// Returns one page of at most this many pairs. If the result is truncated, `more` is set. Default: 0, which reads
    /// the whole range.
    pub fn limit(mut self, pairs: u64) -> Self {
        self.range.limit = pairs;
        self
    }
}

impl<T: DeserializeOwned> RangeAnswer<T> {
    pub(crate) fn decode(raw: crate::RangeAnswer) -> Result<Self, Error> {
        let RangeResult { kvs, count, more } = raw.result;
        let kvs = kvs.into_iter().map(Pair::try_from).collect::<Result<_, _>>()?;
        Ok(RangeAnswer { header: raw.header, kvs, count, more, evidence: raw.evidence })
    }
}
