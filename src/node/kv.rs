//! Reads and writes of keys. A read first proves its consistency level (`read`), and a write goes through the
//! log (`write`).

use std::sync::Arc;

use quorate_client::api::KvApi;
use quorate_store::state::{self, Operation, Outcome, View};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, KeyValue, Limits, Put, Range, RangeAnswer,
    RangeResult, Revision, Txn, TxnResult, WriteAnswer,
};

use super::{
    Inner, Node,
    admission::{Permit, ReadQueue},
    call::Call,
    write::result_of,
};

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
        let permit = node.admission.read(&call)?;
        let proof = node.prove_level(consistency, &call).await?;
        let at_revision = range.revision != 0;
        let (result, view) = node.read_range(range, self.limits(), &permit, &call).await?;
        let evidence = node.evidence(proof, &view, at_revision, &call);
        Ok(RangeAnswer { header: node.header(call.request_id, &view), result, evidence })
    }

    async fn put_with(&self, put: Put, options: CallOptions) -> Result<WriteAnswer<Option<KeyValue>>, Error> {
        self.write(Operation::Put(put), options, result_of!(Put)).await
    }

    async fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> Result<WriteAnswer<DeleteResult>, Error> {
        self.write(Operation::Delete(delete), options, result_of!(Delete)).await
    }

    async fn txn_with(&self, txn: Txn, options: CallOptions) -> Result<WriteAnswer<TxnResult>, Error> {
        self.write(Operation::Txn(txn), options, result_of!(Txn)).await
    }

    async fn compact(&self, revision: Revision, options: CallOptions) -> Result<WriteAnswer<()>, Error> {
        self.write(Operation::Compact(revision), options, |outcome| match outcome {
            Outcome::Compact => Some(()),
            _ => None,
        })
        .await
    }
}

impl Node {
    /// Reads a range again with different response limits. `range` must specify the revision of the first
    /// read, because the consistency level is not proved again.
    pub(crate) async fn reread(
        &self,
        range: Range,
        options: CallOptions,
        limits: &Limits,
    ) -> Result<RangeResult, Error> {
        let call = self.begin(options);
        let permit = self.inner.admission.read(&call)?;
        let (result, _) = self.inner.read_range(range, limits, &permit, &call).await?;
        Ok(result)
    }
}

impl Inner {
    /// Reads a range from the local state. Returns the pairs and the state's position at the same instant.
    async fn read_range(
        &self,
        range: Range,
        limits: &Limits,
        permit: &Permit,
        call: &Call,
    ) -> Result<(RangeResult, View), Error> {
        call.check_time("the read to start")?;
        let read = if self.state.is_cheap(&range) {
            self.state.range(&range, limits)
        } else {
            let (state, limits) = (self.state.clone(), limits.clone());
            let queue = if range.keys.single().is_some() { ReadQueue::Point } else { ReadQueue::Large };
            // `waiting` is dropped when the call is cancelled or times out, which stops the read.
            let waiting = Arc::new(());
            let caller = Arc::downgrade(&waiting);
            let read = move || state.cancellable_range(&range, &limits, || caller.strong_count() == 0);
            let reading = self.admission.start_read(queue, permit.clone(), call.deadline, read).await?;
            call.within("the data to be read", reading).await??
        };
        read.map_err(|error| self.unreadable(error))
    }
}
