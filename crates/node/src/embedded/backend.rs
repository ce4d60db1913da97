//! The calls of every store, for the embedding program.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::{
    ScanAnswer, WatchStream,
    backend::{Abandoned, Backend, Holders, Reply, Turns},
};
use quorate_common::env::Env;
use quorate_store::state::{Operation, Outcome};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Level, Put, Range, RangeAnswer, Revision, Revoked, Scan, Txn, TxnResult, Watch,
    WriteAnswer,
};
use tokio::{sync::Notify, time::Instant};

use super::{Embedded, retry::Kind};
use crate::{
    call::cooperate,
    requests::{
        lease_ids::Requester,
        txn::{is_read, only_delete, only_put, whole},
        write::{compacted, result_of, typed},
    },
};

impl Backend for Embedded {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer> {
        if self.is_one_step(&range, at.level) {
            return Box::pin(self.get(range, at, options));
        }
        self.read(at, options, move |node, options| node.range_with(range.clone(), at, options))
    }

    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        if put.prev_kv {
            return self.transact(Operation::Put(put), options, only_put);
        }
        self.write_in_task(Operation::Put(put), options, result_of!(Put))
    }

    fn delete_with(&self, delete: Delete, options: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>> {
        self.transact(Operation::Delete(delete), options, only_delete)
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        self.transact(Operation::Txn(txn), options, Ok)
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> Reply<'_, WriteAnswer<()>> {
        self.write_in_task(Operation::Compact(revision), options, compacted)
    }

    fn scan(&self, scan: Scan, at: Consistency, options: CallOptions) -> Reply<'_, ScanAnswer> {
        self.stream(at, options, move |node, options| node.scan(scan.clone(), at, options))
    }

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        self.in_task(move |embedded| async move { embedded.grant_here(grant, options).await })
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        self.write_in_task(Operation::Revoke(lease), options, result_of!(Revoke))
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive> {
        self.reader(Level::Linearizable).call(options, move |node, options| node.keep_alive(lease, options))
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo> {
        self.reader(Level::Linearizable)
            .call(options, move |node, options| node.time_to_live(lease, after.clone(), options))
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> Reply<'_, LeaseList> {
        self.read(Consistency::default(), options, move |node, options| node.leases(after, limit, options))
    }

    fn watch_with(&self, watch: Watch, prompt: Option<Arc<Notify>>) -> Reply<'_, WatchStream> {
        // A watch holds nothing that another call needs, so it starts without a task.
        Box::pin(async move {
            let call = self.node.enter(CallOptions::default()).await?;
            let start = || self.node.watch_with(watch.clone(), prompt.clone());
            Ok(self.retry(Kind::Other, &call, start).await?.output)
        })
    }

    fn leased_txn(
        &self,
        grant: Grant,
        txn: Txn,
        timeout: Option<Duration>,
    ) -> Reply<'_, WriteAnswer<TxnResult>> {
        self.in_task(move |embedded| async move {
            // On a follower the writes run one after the other, so each gets the time that is left when it begins.
            let deadline = Instant::now() + embedded.timeout(timeout);
            let options = move || CallOptions {
                timeout: Some(deadline.saturating_duration_since(Instant::now())),
                ..CallOptions::default()
            };

            let grant = embedded.grant_here(grant, options());
            let txn = async { embedded.write_whole(Operation::Txn(txn), options(), Ok).await };
            let revoke =
                |lease| embedded.write_in_task(Operation::Revoke(lease), options(), result_of!(Revoke));
            embedded.node.in_one_round(grant, txn, false, revoke).await
        })
    }

    fn env(&self) -> &Env {
        self.node.env()
    }

    fn fails_over(&self) -> bool {
        false
    }

    fn lock_permits_max(&self) -> u32 {
        self.node.lock_permits_max()
    }

    fn timeout(&self, timeout: Option<Duration>) -> Duration {
        self.node.timeout(timeout)
    }

    fn confirm_ready(&self) -> bool {
        self.node.confirm_ready()
    }

    fn update_turns(&self) -> Option<&Turns> {
        Some(&self.state().update_turns)
    }

    fn abandoned_leases(&self) -> Option<&Abandoned> {
        Some(&self.state().abandoned)
    }

    fn holders(&self) -> Option<&Holders> {
        Some(&self.state().holders)
    }

    fn wait_for_contenders(&self, key: &Bytes) -> Option<BoxFuture<'static, ()>> {
        self.state().contention.wait_for(key)
    }
}

type Extract<T> = fn(TxnResult) -> Result<T, Error>;

impl Embedded {
    fn write_in_task<T: Send + 'static>(
        &self,
        op: Operation,
        options: CallOptions,
        result: fn(Outcome) -> Option<T>,
    ) -> Reply<'static, WriteAnswer<T>> {
        self.in_task(move |embedded| async move { typed(embedded.write(op, options).await?, result) })
    }

    /// Runs an operation whose answer can have any size.
    fn transact<T: Send + 'static>(
        &self,
        op: Operation,
        options: CallOptions,
        extract: Extract<T>,
    ) -> Reply<'static, WriteAnswer<T>> {
        if is_read(&op, &options) {
            return self.read(Consistency::default(), options, move |node, options| {
                Box::pin(node.transact_whole(op.clone(), options, extract))
            });
        }
        self.in_task(move |embedded| async move { embedded.write_whole(op, options, extract).await })
    }

    async fn write_whole<T>(
        &self,
        op: Operation,
        options: CallOptions,
        extract: Extract<T>,
    ) -> Result<WriteAnswer<T>, Error> {
        whole(self.node.write_and_fetch(op, options, |op, options| self.write(op, options)).await?, extract)
            .await
    }

    /// Unlike a client's grant, this does not confirm the log format first. No format restricts the program's ids, and that
    /// read could fail in an outage that the write would outlast.
    async fn grant_here(
        &self,
        grant: Grant,
        mut options: CallOptions,
    ) -> Result<WriteAnswer<Granted>, Error> {
        cooperate().await;

        // The wait is deducted only from a timeout that the options name.
        options.timeout = Some(self.timeout(options.timeout));
        self.node.await_first_log_format(&mut options).await?;

        let operation = self.node.grant_operation(Requester::Native, grant)?;
        typed(self.write(operation, options).await?, result_of!(Grant))
    }
}
