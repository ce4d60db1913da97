//! Reads and writes of keys. A read first proves its consistency level (`read`), and a write goes through the
//! log (`write`).

use quorate_client::api::{AsyncResult, KvApi};
use quorate_store::state::{Operation, Outcome};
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
        if !self.patience.waits() {
            boxed(self.read_range(range, consistency, options))
        } else if range.keys.single().is_some() && self.gets_in_one_step() {
            boxed(self.get_for_program(range, consistency, options))
        } else {
            self.call(move |node| async move { node.read_range(range, consistency, options).await })
        }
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
