//! Reads and writes of keys. A read first proves its consistency level (`read`), and a write goes through the
//! log (`write`).

use quorate_client::api::KvApi;
use quorate_store::state::{self, Need, Operation, Outcome};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, KeyValue, Put, Range, RangeAnswer, Revision, Txn,
    TxnResult, WriteAnswer,
};

use super::{
    txn::{only_delete, only_put},
    write::result_of,
};
use crate::Node;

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
