//! The first write of a lock that has a lease of its own. It grants the lease, joins the queue, and finds out
//! whether the queue was empty, all in one round of replication.

use std::time::Duration;

use quorate_types::{
    Acquire, CallOptions, Error, Grant, Granted, LeaseId, LockKey, Op, Put, Txn, TxnResult, WriteAnswer,
};
use tokio::{task::coop::consume_budget, time::timeout};

use super::{KeptLease, LockOptions, entry::queue_is_empty, lock};
use crate::api::Api;

/// The number of random bits in the id of a lease. The ids that the cluster generates are larger.
const ID_BITS: u32 = 52;

/// How long a call whose write may have been applied waits for its revocation. That goes on in the background.
const REVOCATION_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Arrival<A: Api> {
    pub lease: KeptLease<A>,
    pub acquire: Acquire,
    /// The answer to the write that created the entry. `None` if the caller has yet to join the queue.
    pub written: Option<WriteAnswer<TxnResult>>,
}

/// Grants a lease and joins the lock's queue.
pub(super) async fn arrive<A: Api>(api: &A, options: LockOptions) -> Result<Arrival<A>, Error> {
    consume_budget().await;
    let LockOptions { name, mode, ttl, value, .. } = options;
    let id: LeaseId = (api.env().random() >> (LeaseId::BITS - ID_BITS)).max(1);
    let acquire = Acquire { name, session: id, mode, value };
    lock::check(&acquire, api.lock_permits_max())?;
    let put =
        Put { key: LockKey::requested_by(&acquire), value: acquire.value.clone(), lease: id, prev_kv: false };
    let txn = Txn {
        compares: vec![queue_is_empty(&acquire.name)],
        then_ops: vec![Op::Put(put.clone())],
        else_ops: vec![Op::Put(put)],
    };
    let sent = api.env().now();
    // The cluster stores whole milliseconds.
    let stored_ttl = ttl - Duration::from_nanos((ttl.subsec_nanos() % 1_000_000).into());
    let mut lease = KeptLease::requested(api, Granted { id, ttl: stored_ttl }, sent);
    match api.leased_txn_within(Grant { id, ttl, session: false }, txn, None).await {
        Ok(answer) => return Ok(Arrival { lease: lease.kept_from(sent), acquire, written: Some(answer) }),
        Err(error) if error.maybe_committed() => {
            let _ = timeout(REVOCATION_WAIT, lease.end()).await;
            return Err(error);
        }
        Err(error) if error.is_temporary(api.fails_over()) => {
            lease.disarm();
            return Err(error);
        }
        Err(_) => drop(lease),
    }
    // Separate writes work with every member, and each reports its own error.
    let lease = KeptLease::grant(api, ttl, CallOptions::default()).await?;
    Ok(Arrival { acquire: Acquire { session: lease.id(), ..acquire }, lease, written: None })
}
