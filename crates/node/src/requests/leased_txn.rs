//! Grants a lease, and uses it in the same round of replication.

use futures::future::BoxFuture;
use quorate_client::api::{KvApi, LeaseApi};
use quorate_types::{
    CallOptions, Error, ErrorClass, Grant, Granted, LeaseId, Revoked, Txn, TxnResult, WriteAnswer,
};

use crate::Node;

impl Node {
    /// Grants a lease, and runs a transaction that uses it. On the leader, both share one round of replication.
    ///
    /// # Errors
    /// Any error from either write. If the transaction is refused, the lease is revoked.
    pub fn grant_and_txn(
        &self,
        grant: Grant,
        grant_options: CallOptions,
        txn: Txn,
        txn_options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>> {
        let may_have_copies = txn_options.session.is_some();
        let (grant, txn) = (self.grant(grant, grant_options), self.txn_with(txn, txn_options));
        let revoke = move |lease| self.revoke(lease, CallOptions::default());
        Box::pin(self.in_one_round(grant, txn, may_have_copies, revoke))
    }

    /// Awaits the two writes of [`Node::grant_and_txn`]. `revoke` ends a lease that stays unused.
    pub(crate) async fn in_one_round<F: Future<Output = Result<WriteAnswer<Revoked>, Error>>>(
        &self,
        grant: impl Future<Output = Result<WriteAnswer<Granted>, Error>>,
        txn: impl Future<Output = Result<WriteAnswer<TxnResult>, Error>>,
        may_have_copies: bool,
        revoke: impl FnOnce(LeaseId) -> F,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let (granted, answer) = if self.inner.leadership.leads() {
            // The grant is polled first, so it enters the log first. If it fails, so does a put with its lease.
            tokio::join!(biased; grant, txn)
        } else {
            // Two writes that are forwarded at once can reach the leader in either order.
            (Ok(grant.await?), txn.await)
        };

        // Another copy of this request may have succeeded, unless the refusal holds for all of them.
        let is_unused = |error: &Error| {
            if may_have_copies {
                error.is_final_refusal()
            } else {
                !error.is_retryable_with_failover() && !error.is_inconclusive()
            }
        };
        if let (Ok(granted), Err(error)) = (granted, &answer)
            && is_unused(error)
        {
            // If this fails too, the lease expires.
            let _ = revoke(granted.result.id).await;
        }
        answer
    }
}
