//! Writes that take one call: `put`, `delete` and `txn`.

use std::future::ready;

use quorate_types::{
    CallOptions, Compare, Delete, DeleteResult, Error, KeyValue, LeaseId, Op, Put, Txn, TxnResult,
    WriteAnswer,
};
use tokio::task::coop::cooperative;

use super::{answer::Answer, cut_reads::txn_with_all_pairs};
use crate::api::KvApi;

/// A write `W`: a put, a deletion or a transaction.
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// let lock = store.lock("locks/backup").await?;
/// let request = store.put("backup/status", "running").guarded(&lock);
/// request.timeout(Duration::from_secs(1)).request_id("backup-42").await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct WriteRequest<'a, A, W> {
    pub(super) api: &'a A,
    pub(super) write: W,
    pub(super) options: CallOptions,
    /// Why a put fails without being sent: its typed value could not be encoded.
    pub(super) refusal: Option<Error>,
}

/// Sets a key. Returned by [`Client::put`](crate::Client::put).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client, lease: quorate_client::LeaseId)
/// # -> Result<(), quorate_client::Error> {
/// let answer = store.put("workers/1", "10.0.0.1:9000").lease(lease).prev_kv().await?;
/// if let Some(previous) = answer.result {
///     println!("the worker was at {:?}", previous.value);
/// }
/// # Ok(()) }
/// ```
pub type PutRequest<'a, A> = WriteRequest<'a, A, Put>;

/// Deletes keys. Returned by [`Client::delete`](crate::Client::delete).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// // If several workers try this, only one receives the job.
/// if let Some(job) = store.delete("jobs/42").prev_kv().await?.result.prev_kvs.pop() {
///     println!("claimed {:?}", job.value);
/// }
/// # Ok(()) }
/// ```
pub type DeleteRequest<'a, A> = WriteRequest<'a, A, Delete>;

/// Compares keys, then runs one of two lists of operations, all at one revision. Returned by
/// [`Client::txn`](crate::Client::txn).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use quorate_client as quorate;
/// use quorate::{Compare, Op};
///
/// let swap = store.txn().when(Compare::value("seat", "ann")).then(Op::put("seat", "bob"));
/// let answer = swap.or_else(Op::get("seat")).await?;
/// if !answer.result.succeeded {
///     println!("the seat has changed: {:?}", answer.result.results);
/// }
/// # Ok(()) }
/// ```
pub type TxnRequest<'a, A> = WriteRequest<'a, A, Txn>;

impl<'a, A, W> WriteRequest<'a, A, W> {
    call_methods!();
    guard_method!();

    pub(super) fn new(api: &'a A, write: W) -> Self {
        WriteRequest { api, write, options: CallOptions::default(), refusal: None }
    }
}

impl<A> PutRequest<'_, A> {
    /// Attaches the key to a lease: the key is deleted when the lease expires or is revoked. Fails with
    /// [`Error::LeaseNotFound`] if the lease no longer exists.
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.write.lease = lease;
        self
    }

    /// Returns the replaced pair as the result. Without this, the result is always `None`.
    pub fn prev_kv(mut self) -> Self {
        self.write.prev_kv = true;
        self
    }
}

impl<'a, A: KvApi> IntoFuture for PutRequest<'a, A> {
    type Output = Result<WriteAnswer<Option<KeyValue>>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<Option<KeyValue>>>;

    fn into_future(self) -> Self::IntoFuture {
        match self.refusal {
            None => Box::pin(self.api.put_with(self.write, self.options)),
            Some(refusal) => Box::pin(cooperative(ready(Err(refusal)))),
        }
    }
}

impl<A> DeleteRequest<'_, A> {
    /// Includes the deleted pairs in the result.
    pub fn prev_kv(mut self) -> Self {
        self.write.prev_kv = true;
        self
    }
}

impl<'a, A: KvApi> IntoFuture for DeleteRequest<'a, A> {
    type Output = Result<WriteAnswer<DeleteResult>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<DeleteResult>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.api.delete_with(self.write, self.options))
    }
}

impl<A> TxnRequest<'_, A> {
    /// Adds a condition. All must hold for the transaction to succeed.
    pub fn when(mut self, compare: Compare) -> Self {
        self.write.compares.push(compare);
        self
    }

    /// Adds an operation to run if all conditions hold.
    pub fn then(mut self, op: Op) -> Self {
        self.write.then_ops.push(op);
        self
    }

    /// Adds an operation to run if any condition fails.
    pub fn or_else(mut self, op: Op) -> Self {
        self.write.else_ops.push(op);
        self
    }
}

impl<'a, A: KvApi> IntoFuture for TxnRequest<'a, A> {
    type Output = Result<WriteAnswer<TxnResult>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<TxnResult>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(txn_with_all_pairs(self.api, self.write, self.options))
    }
}
