//! Reads and writes of keys. A read first proves its consistency level (`read`), and a write goes through the
//! log (`write`).

use quorate_client::api::{AsyncResult, KvApi};
use quorate_store::state::{self, Need, Operation, Outcome};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, KeyValue, Put, Range, RangeAnswer, Revision, Txn,
    TxnResult, WriteAnswer,
};

use super::{
    txn::{only_delete, only_put},
    write::result_of,
};
use crate::{Node, call::boxed};

impl KvApi for Node {
    fn range_with(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> impl AsyncResult<RangeAnswer> {
        boxed(async move {
            let node = &self.inner;
            let mut call = self.enter(options).await?;
            state::validate_range(&range, self.limits())?;
            self.authorize(Need::Read(&range.keys), call.deadline).await?;

            // Prove first, then read: the state only moves forward, so it is at least as new as the proof requires.
            let (permit, proof) = self.admit_and_prove(consistency, &mut call).await?;
            let (result, view) = node.reads.read_range(&range, &permit, &call).await?;

            // The entries that were applied meanwhile may have revoked the permission.
            self.check(Need::Read(&range.keys))?;

            let at_revision = range.revision != 0;
            let evidence = node.reads.evidence(proof, &view, at_revision, &call);
            Ok(RangeAnswer { header: node.header(call.request_id, &view), result, evidence })
        })
    }

    fn put_with(&self, put: Put, options: CallOptions) -> impl AsyncResult<WriteAnswer<Option<KeyValue>>> {
        boxed(async move {
            if put.prev_kv {
                // Boxed so that it does not inflate the future of every put.
                return Box::pin(self.transact_whole(Operation::Put(put), options, only_put)).await;
            }
            self.write(Operation::Put(put), options, result_of!(Put)).await
        })
    }

    fn delete_with(
        &self,
        delete: Delete,
        options: CallOptions,
    ) -> impl AsyncResult<WriteAnswer<DeleteResult>> {
        boxed(async move { self.transact_whole(Operation::Delete(delete), options, only_delete).await })
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> impl AsyncResult<WriteAnswer<TxnResult>> {
        boxed(async move { self.transact_whole(Operation::Txn(txn), options, Ok).await })
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> impl AsyncResult<WriteAnswer<()>> {
        boxed(async move {
            self.write(Operation::Compact(revision), options, |outcome| match outcome {
                Outcome::Compact => Some(()),
                _ => None,
            })
            .await
        })
    }
}
