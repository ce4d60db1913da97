//! A node that can behave like a faulty remote member: it delays grants, refuses reads as if it
//! were shutting down, refuses watches, stalls leases, lags, compacts, and loses the answers to writes. It also
//! records its clients' calls, and counts the keys that they read.

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate::Node;
use quorate_client::{
    ScanAnswer,
    api::{Api, KvApi, LeaseApi, WatchApi, WatchStream},
    backend::{Backend, Liveness, Reply},
};
use quorate_common::env::Env;
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, Grant, Granted, KeptAlive, KeyValue, LeaseId,
    LeaseInfo, LeaseList, Put, Range, RangeAnswer, Revision, Revoked, Scan, Txn, TxnResult, Watch,
    WriteAnswer,
};
use tokio::sync::Notify;

/// The retry delay returned when a watch is refused.
pub const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The current faults.
#[derive(Default)]
struct Faults {
    grant_delay: Mutex<Duration>,
    shutting_down: AtomicBool,
    watches_full: AtomicBool,
    watches_deaf: AtomicBool,
    leases_stalled: AtomicBool,
    lagging: AtomicBool,
    compacting: AtomicBool,
    /// How many revisions a new watch delivers before it stalls.
    revisions_per_watch: Mutex<Option<usize>>,
    read_delay: Mutex<Duration>,
    refused: AtomicUsize,
    /// The number of writes until one loses its answer, that one included. 0 if none does.
    writes_until_loss: AtomicUsize,
    keys_read: AtomicUsize,
    calls: Mutex<Vec<&'static str>>,
}

/// A node with injected faults.
#[derive(Clone)]
pub struct Faulty {
    node: Node,
    faults: Arc<Faults>,
}

impl Faulty {
    pub fn new(node: &Node) -> Faulty {
        Faulty { node: node.clone(), faults: Arc::default() }
    }

    /// Delays the responses to lease grants. The lease starts before the delay.
    pub fn delay_grants(&self, by: Duration) {
        *self.faults.grant_delay.lock().expect("no panic") = by;
    }

    /// Delays the responses to reads. The data is read before the delay.
    pub fn delay_reads(&self, by: Duration) {
        *self.faults.read_delay.lock().expect("no panic") = by;
    }

    /// Makes new watches stall after this many revisions, as if the later ones were still on their way.
    pub fn stall_watches_after(&self, revisions: usize) {
        *self.faults.revisions_per_watch.lock().expect("no panic") = Some(revisions);
    }

    /// Makes reads fail as on a member that is shutting down.
    pub fn set_shutting_down(&self, shutting_down: bool) {
        self.faults.shutting_down.store(shutting_down, Ordering::SeqCst);
    }

    /// Makes the node refuse new watches.
    pub fn set_watches_full(&self, full: bool) {
        self.faults.watches_full.store(full, Ordering::SeqCst);
    }

    /// Makes all watches say that they are not live, as while they look for another member.
    pub fn set_watches_deaf(&self, deaf: bool) {
        self.faults.watches_deaf.store(deaf, Ordering::SeqCst);
    }

    /// Makes new keep-alives and revocations hang forever, as behind a broken link.
    pub fn set_leases_stalled(&self, stalled: bool) {
        self.faults.leases_stalled.store(stalled, Ordering::SeqCst);
    }

    async fn hang_if_leases_stall(&self) {
        if self.faults.leases_stalled.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
    }

    /// Makes reads that need no quorum find nothing, as on a member that is far behind.
    pub fn set_lagging(&self, lagging: bool) {
        self.faults.lagging.store(lagging, Ordering::SeqCst);
    }

    /// Makes the node compact the first revision of each new watch.
    pub fn set_compacting(&self, compacting: bool) {
        self.faults.compacting.store(compacting, Ordering::SeqCst);
    }

    /// Returns the names of the calls since this method was last used.
    pub fn take_calls(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.faults.calls.lock().expect("no panic"))
    }

    /// Records a call, and returns the node that serves it.
    fn serve(&self, call: &'static str) -> &Node {
        self.faults.calls.lock().expect("no panic").push(call);
        &self.node
    }

    /// Makes the `nth` grant, put or transaction from now report an unknown outcome, although it is applied.
    pub fn lose_answer(&self, nth: usize) {
        self.faults.writes_until_loss.store(nth, Ordering::SeqCst);
    }

    fn deliver<T>(&self, answer: Result<T, Error>) -> Result<T, Error> {
        let count_down = |left: usize| left.checked_sub(1);
        match self.faults.writes_until_loss.try_update(Ordering::SeqCst, Ordering::SeqCst, count_down) {
            Ok(1) => Err(Error::UnknownOutcome("the answer was lost".into())),
            _ => answer,
        }
    }

    /// The number of refused reads and watches.
    pub fn refused(&self) -> usize {
        self.faults.refused.load(Ordering::SeqCst)
    }

    /// The total number of keys returned by reads.
    pub fn keys_read(&self) -> usize {
        self.faults.keys_read.load(Ordering::SeqCst)
    }

    fn refuses(&self, fault: &AtomicBool) -> bool {
        let refuses = fault.load(Ordering::SeqCst);
        self.faults.refused.fetch_add(usize::from(refuses), Ordering::SeqCst);
        refuses
    }
}

impl Backend for Faulty {
    fn range_with(&self, range: Range, level: Consistency, how: CallOptions) -> Reply<'_, RangeAnswer> {
        Box::pin(async move {
            let node = self.serve("range");
            if self.refuses(&self.faults.shutting_down) {
                return Err(Error::ShuttingDown);
            }
            let is_stale = self.faults.lagging.load(Ordering::SeqCst) && !level.level.is_linearizable();
            let mut answer = node.range_with(range, level, how).await?;
            if is_stale {
                answer.result.kvs.clear();
            }
            self.faults.keys_read.fetch_add(answer.result.kvs.len(), Ordering::SeqCst);

            let delay = *self.faults.read_delay.lock().expect("no panic");
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(answer)
        })
    }

    fn put_with(&self, put: Put, how: CallOptions) -> Reply<'_, WriteAnswer<Option<KeyValue>>> {
        Box::pin(async move { self.deliver(self.serve("put").put_with(put, how).await) })
    }

    fn delete_with(&self, delete: Delete, how: CallOptions) -> Reply<'_, WriteAnswer<DeleteResult>> {
        Box::pin(async move { self.serve("delete").delete_with(delete, how).await })
    }

    fn txn_with(&self, txn: Txn, how: CallOptions) -> Reply<'_, WriteAnswer<TxnResult>> {
        Box::pin(async move { self.deliver(self.serve("txn").txn_with(txn, how).await) })
    }

    fn compact(&self, revision: Revision, how: CallOptions) -> Reply<'_, WriteAnswer<()>> {
        Box::pin(async move { self.serve("compact").compact(revision, how).await })
    }

    fn grant(&self, grant: Grant, how: CallOptions) -> Reply<'_, WriteAnswer<Granted>> {
        Box::pin(async move {
            let granted = self.serve("grant").grant(grant, how).await;
            let delay = *self.faults.grant_delay.lock().expect("no panic");
            tokio::time::sleep(delay).await;
            self.deliver(granted)
        })
    }

    fn revoke(&self, lease: LeaseId, how: CallOptions) -> Reply<'_, WriteAnswer<Revoked>> {
        Box::pin(async move {
            self.hang_if_leases_stall().await;
            self.serve("revoke").revoke(lease, how).await
        })
    }

    fn keep_alive(&self, lease: LeaseId, how: CallOptions) -> Reply<'_, KeptAlive> {
        Box::pin(async move {
            self.hang_if_leases_stall().await;
            self.serve("keep_alive").keep_alive(lease, how).await
        })
    }

    fn time_to_live(
        &self,
        lease: LeaseId,
        keys_after: Option<Bytes>,
        how: CallOptions,
    ) -> Reply<'_, LeaseInfo> {
        Box::pin(async move { self.serve("time_to_live").time_to_live(lease, keys_after, how).await })
    }

    fn leases(&self, after: LeaseId, limit: u64, how: CallOptions) -> Reply<'_, LeaseList> {
        Box::pin(async move { self.serve("leases").leases(after, limit, how).await })
    }

    fn watch_with(&self, watch: Watch, _: Option<Arc<Notify>>) -> Reply<'_, WatchStream> {
        Box::pin(async move {
            let node = self.serve("watch");
            if self.faults.compacting.load(Ordering::SeqCst) {
                node.put("churn", "").await?;
                node.compact(node.put("churn", "").await?.header.revision, CallOptions::default()).await?;
            }
            if self.refuses(&self.faults.watches_full) {
                let what = "limits.watches_max".to_owned();
                let full = Error::Overloaded { what, limit: 1, retry_after: RETRY_AFTER };
                return Err(full);
            }

            let updates = node.watch_with(watch).await?;
            Ok(match *self.faults.revisions_per_watch.lock().expect("no panic") {
                // The first update is `Created`.
                Some(revisions) => updates.take(1 + revisions).chain(stream::pending()).boxed(),
                None => updates,
            })
        })
    }

    fn watch_with_liveness(&self, watch: Watch) -> Reply<'_, (WatchStream, Liveness)> {
        Box::pin(async move {
            let faults = self.faults.clone();
            let liveness: Liveness = Box::new(move || !faults.watches_deaf.load(Ordering::SeqCst));
            Ok((Backend::watch_with(self, watch, None).await?, liveness))
        })
    }

    fn scan(&self, scan: Scan, at: Consistency, how: CallOptions) -> Reply<'_, ScanAnswer> {
        Box::pin(self.serve("scan").scan(scan, at, how))
    }

    fn env(&self) -> &Env {
        self.node.env()
    }

    /// Claims to fail over between members, as a client of a whole cluster does.
    fn fails_over(&self) -> bool {
        true
    }
}
