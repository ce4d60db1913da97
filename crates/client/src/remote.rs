//! The client as a [`Backend`]. Each call runs in a task, so that it goes on while its caller does not poll it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use quorate_common::env::{Env, Moment};
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Scan, Txn, TxnResult, Watch,
    WriteAnswer,
};
use tokio::{sync::Notify, time::Instant};

use crate::{
    Client, ScanAnswer, WatchStream,
    backend::{Abandoned, Backend, Reply, Turns},
    streams::Liveness,
};

impl Backend for Client {
    fn range_with(&self, range: Range, at: Consistency, options: CallOptions) -> Reply<'_, RangeAnswer> {
        self.in_task(move |client| async move { client.send_range(range, at, options).await })
    }

    fn put_with(&self, put: Put, options: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        self.in_task(move |client| async move { client.send_put(put, options).await })
    }

    fn delete_with(&self, delete: Delete, options: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>> {
        self.in_task(move |client| async move { client.send_delete(delete, options).await })
    }

    fn txn_with(&self, txn: Txn, options: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        self.in_task(move |client| async move { client.send_txn(txn, options).await })
    }

    fn compact(&self, revision: Revision, options: CallOptions) -> Reply<'_, WriteAnswer<()>> {
        self.in_task(move |client| async move { client.send_compact(revision, options).await })
    }

    fn grant(&self, grant: Grant, options: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        self.in_task(move |client| async move { client.send_grant(grant, options).await })
    }

    fn revoke(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        self.in_task(move |client| async move { client.send_revoke(lease, options).await })
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        after: Option<Bytes>,
        options: CallOptions,
    ) -> Reply<'_, LeaseInfo> {
        self.in_task(move |client| async move { client.send_time_to_live(lease, after, options).await })
    }

    fn leases(&self, after: LeaseId, limit: u64, options: CallOptions) -> Reply<'_, LeaseList> {
        self.in_task(move |client| async move { client.send_leases(after, limit, options).await })
    }

    fn keep_alive(&self, lease: LeaseId, options: CallOptions) -> Reply<'_, KeptAlive> {
        self.in_task(move |client| async move { client.renew_alone(lease, options).await })
    }

    fn leased_txn(
        &self,
        grant: Grant,
        txn: Txn,
        timeout: Option<Duration>,
    ) -> Reply<'_, WriteAnswer<TxnResult>> {
        let options = CallOptions { timeout, ..CallOptions::default() };
        self.in_task(move |client| async move { client.send_leased_txn(grant, txn, options).await })
    }

    fn scan(&self, scan: Scan, at: Consistency, options: CallOptions) -> Reply<'_, ScanAnswer> {
        Client::scan(self, scan, at, options)
    }

    fn watch_with(&self, watch: Watch, prompt: Option<Arc<Notify>>) -> Reply<'_, WatchStream> {
        self.start_watch(watch, prompt).map_ok(|(updates, _)| updates).boxed()
    }

    fn watch_with_liveness(&self, watch: Watch) -> Reply<'_, (WatchStream, Liveness)> {
        self.start_watch(watch, None)
    }

    fn env(&self) -> &Env {
        &self.inner.settings.env
    }

    fn fails_over(&self) -> bool {
        true
    }

    fn timeout(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.inner.settings.timeout)
    }

    /// Refills the retry budget. The wait may have spent it, and the first calls could then not fail over.
    fn confirm_ready(&self) -> bool {
        self.inner.budget.refill();
        true
    }

    fn update_turns(&self) -> Option<&Turns> {
        Some(&self.inner.update_turns)
    }

    fn abandoned_leases(&self) -> Option<&Abandoned> {
        Some(&self.inner.abandoned)
    }

    /// Leaves out the backoff that only a circuit breaker asks for: the retry can use another member.
    fn required_backoff(&self, retry_after: Duration) -> Duration {
        retry_after.min(self.view().backoff_left(Instant::now()))
    }

    fn renew_with_others(
        &self,
        lease: LeaseId,
        within: Duration,
        timeout: Duration,
    ) -> Option<BoxFuture<'_, (Moment, Result<KeptAlive, Error>)>> {
        Some(Box::pin(self.renew_in_batch(lease, within, timeout)))
    }

    fn turn_in_outage(&self) -> Option<BoxFuture<'_, ()>> {
        let outage = &self.inner.outage;
        outage.is_on().then(|| outage.turn().boxed())
    }

    fn unbound(&self) -> Option<Arc<dyn Backend>> {
        Some(Arc::new(self.inner.settings.clone().build().ok()?))
    }
}
