//! Reads and writes of keys. A read first proves its consistency level (`read`), and a write goes through the
//! log (`write`).

use std::sync::Arc;

use quorate_client::api::KvApi;
use quorate_store::state::{self, Need, Operation, Outcome, ReadError, StateReader, View};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, KeyValue, Put, Range, RangeAnswer, RangeResult,
    Revision, Txn, TxnResult, WriteAnswer,
};

use super::{
    Node,
    admission::{Permit, ReadQueue},
    call::Call,
    txn::{only_delete, only_put},
    write::result_of,
};
use crate::read::Reads;

impl KvApi for Node {
    async fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<RangeAnswer, Error> {
        let node = &self.inner;
        let call = self.enter(options).await?;
        state::validate_range(&range, self.limits())?;
        self.authorize(Need::Read(&range.keys), call.deadline).await?;
        let permit = node.admission.read(&call)?;
        let proof = node.reads.prove_level(consistency, &call).await?;
        let at_revision = range.revision != 0;
        let (result, view) = node.reads.read_range(&range, &permit, &call).await?;
        self.check(Need::Read(&range.keys))?;
        let evidence = node.reads.evidence(proof, &view, at_revision, &call);
        Ok(RangeAnswer { header: node.header(call.request_id, &view), result, evidence })
    }

    async fn put_with(&self, put: Put, options: CallOptions) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        if put.prev_kv {
            // Boxed so that it does not inflate the future of every put.
            return Box::pin(self.transact_whole(Operation::Put(put), options, only_put)).await;
        }
        self.write(Operation::Put(put), options, result_of!(Put)).await
    }

    async fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> Result<WriteAnswer<DeleteResult>, Error> {
        self.transact_whole(Operation::Delete(delete), options, only_delete).await
    }

    async fn txn_with(&self, txn: Txn, options: CallOptions) -> Result<WriteAnswer<TxnResult>, Error> {
        self.transact_whole(Operation::Txn(txn), options, Ok).await
    }

    async fn compact(&self, revision: Revision, options: CallOptions) -> Result<WriteAnswer<()>, Error> {
        self.write(Operation::Compact(revision), options, |outcome| match outcome {
            Outcome::Compact => Some(()),
            _ => None,
        })
        .await
    }
}

impl Reads {
    /// Reads a range from the local state. Returns the pairs and the state's position at the same instant.
    async fn read_range(
        &self,
        range: &Range,
        permit: &Permit,
        call: &Call,
    ) -> Result<(RangeResult, View), Error> {
        call.check_time("the read to start")?;
        if self.state.is_cheap(range) {
            return self
                .state
                .range(range, &self.base.config.limits)
                .map_err(|error| self.base.unreadable(error));
        }
        let queue = if range.keys.single().is_some() { ReadQueue::Point } else { ReadQueue::Large };
        let (range, limits) = (range.clone(), self.base.config.limits.clone());
        // Boxed so that it does not inflate the future of every read.
        Box::pin(self.read_slowly(queue, permit.clone(), call, move |state, is_cancelled| {
            state.cancellable_range(&range, &limits, is_cancelled)
        }))
        .await
    }

    /// Runs `read` on a blocking thread when it is the client's turn. Its second argument tells it whether the
    /// call has been cancelled or has timed out.
    pub(super) async fn read_slowly<T: Send + 'static>(
        &self,
        queue: ReadQueue,
        permit: Permit,
        call: &Call,
        read: impl FnOnce(&StateReader, &dyn Fn() -> bool) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let (state, waiting) = (self.state.clone(), Arc::new(()));
        let caller = Arc::downgrade(&waiting);
        let read = move || read(&state, &|| caller.strong_count() == 0);
        let reading = self.admission.start_read(queue, permit, call.deadline, read).await?;
        call.within("the data to be read", reading).await??.map_err(|error| self.base.unreadable(error))
    }
}
