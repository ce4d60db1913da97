//! The first write of a lock that has a lease of its own. It grants the lease, joins the queue, and finds out
//! whether the queue was empty, all in one round of replication.

use std::time::Duration;

use quorate_types::{
    Acquire, CallOptions, Error, ErrorClass, Grant, Granted, LeaseId, LockKey, Op, Put, Txn, TxnResult,
    WriteAnswer,
};
use tokio::task::coop::consume_budget;

use crate::{
    backend::SharedBackend,
    recipes::{
        entry::{OwnEntry, queue_is_empty},
        keeper::{OwnedLease, revoke_abandoned},
        leaving::call_timeout,
        lock::{self, CleanUp},
        options::LockOptions,
        waiter::WaitingCall,
    },
};

/// The number of random bits in the id of a lease. The ids that the cluster generates are larger.
const ID_BITS: u32 = 52;

/// A caller that has a lease, and is ready to wait in the queue.
pub(super) struct Arrival {
    acquire: Acquire,
    /// The answer to the write that created the entry. `None` if the caller has yet to join the queue.
    written: Option<WriteAnswer<TxnResult>>,
}

impl Arrival {
    pub async fn into_waiter(self, api: &SharedBackend) -> Result<WaitingCall, Error> {
        match self.written {
            Some(answer) => Ok(WaitingCall::new(api, OwnEntry::written(api, self.acquire, answer))),
            None => lock::join_queue(api, self.acquire, CleanUp::Lease, CallOptions::default()).await,
        }
    }
}

/// Grants a lease and joins the lock's queue. While the lease may exist, it is in `lease`, so that the caller can revoke
/// it even after an error, or after dropping this future.
pub(super) async fn arrive(
    api: &SharedBackend,
    options: &LockOptions,
    time_left: Option<Duration>,
    lease: &mut Option<OwnedLease>,
) -> Result<Arrival, Error> {
    consume_budget().await;

    // The caller chooses the lease's id, because the entry's key contains it.
    let LockOptions { name, mode, ttl, value, .. } = options.clone();
    let id: LeaseId = (api.env().random() >> (LeaseId::BITS - ID_BITS)).max(1);
    let acquire = Acquire { name, session: id, mode, value };
    lock::check(&acquire, api.lock_permits_max())?;

    let timeout = call_timeout(api, time_left);
    revoke_abandoned(api, &acquire.name, timeout).await?;

    // Take charge of the lease before the write, which may be applied even if this future is dropped. The cluster stores
    // the time to live in whole milliseconds.
    let sent = api.env().now();
    let stored_ttl = ttl - Duration::from_nanos((ttl.subsec_nanos() % 1_000_000).into());
    let requested = OwnedLease::requested(api, Granted { id, ttl: stored_ttl }, sent);
    let requested = lease.insert(requested.for_lock(&acquire.name));

    match api.leased_txn(Grant { id, ttl, session: false }, joining(&acquire), timeout).await {
        Ok(answer) => {
            requested.start_renewals(sent);
            return Ok(Arrival { acquire, written: Some(answer) });
        }
        Err(error) if error.maybe_committed() => return Err(error),
        Err(error) if error.is_temporary(api.fails_over()) => {
            requested.disarm();
            *lease = None;
            return Err(error);
        }
        Err(_) => *lease = None,
    }

    // The combined write was refused. Fall back to granting the lease and joining the queue in separate writes, which
    // every member supports, and which each report their own error.
    let granted = OwnedLease::grant(api, ttl, CallOptions { timeout, ..CallOptions::default() }).await?;
    let session = lease.insert(granted.for_lock(&acquire.name)).id();
    Ok(Arrival { acquire: Acquire { session, ..acquire }, written: None })
}

/// Returns the transaction that creates the caller's entry. It succeeds if the queue was empty, and writes either way.
fn joining(acquire: &Acquire) -> Txn {
    let key = LockKey::requested_by(acquire);
    let put = Put { key, value: acquire.value.clone(), lease: acquire.session, prev_kv: false };
    Txn {
        compares: vec![queue_is_empty(&acquire.name)],
        then_ops: vec![Op::Put(put.clone())],
        else_ops: vec![Op::Put(put)],
    }
}
