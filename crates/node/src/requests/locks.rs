//! A call in which this member waits for a lock on behalf of a client. `lock_calls` cleans up after those that fail.

use std::mem;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::recipes::lock::EntryClaim;
use quorate_raft::format::CLAIMS_FORMAT;
use quorate_store::state::{Claim, Claimant, LockCall, Operation};
use quorate_types::{CallOptions, Error, Txn, TxnResult, WriteAnswer};
use tokio::time::Instant;

use super::write::result_of;
use crate::{Node, lock_calls::OnFailure};

/// A running call. Dropping it withdraws its claim in the background, after a delay if it keeps its place.
struct RunningCall {
    node: Node,
    call: LockCall,
    /// Whether the state may hold a claim that must be withdrawn if the call ends now.
    has_claim: bool,
    /// Whether that claim may be a granted one.
    may_be_granted: bool,
    /// When the client stops waiting, if it has said so.
    deadline: Option<Instant>,
}

impl Node {
    /// Begins a call that relies on the queue entry `key`. Returns `None` while the cluster's log format has no
    /// claims. A call that fails after its client's `deadline` leaves the queue at once, whatever `on_failure` says.
    ///
    /// # Errors
    /// Fails if the format cannot be confirmed. Without its claim, this call would lose the lock as soon as an earlier
    /// attempt is withdrawn.
    pub fn claim_entry<'a>(
        &'a self,
        key: Bytes,
        on_failure: OnFailure,
        deadline: Option<Instant>,
        options: &'a mut CallOptions,
    ) -> BoxFuture<'a, Result<Option<Box<dyn EntryClaim>>, Error>> {
        Box::pin(async move {
            if !self.confirm_log_format(CLAIMS_FORMAT, options).await? {
                return Ok(None);
            }
            let (node, call) = (self.clone(), self.inner.lock_calls.begin(key, on_failure));
            let claim: Box<dyn EntryClaim> =
                Box::new(RunningCall { node, call, has_claim: false, may_be_granted: false, deadline });
            Ok(Some(claim))
        })
    }
}

impl RunningCall {
    async fn claim(
        &mut self,
        is_granted: bool,
        txn: Txn,
        options: CallOptions,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let answer = self.write(is_granted, txn, options).await?;
        // A stored response belongs to an earlier call, and has not claimed the entry for this one.
        if answer.write.deduplicated {
            self.write(false, Txn::default(), CallOptions::default()).await?;
        }
        Ok(answer)
    }

    async fn write(
        &mut self,
        is_granted: bool,
        txn: Txn,
        options: CallOptions,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let had_claim = mem::replace(&mut self.has_claim, true);
        let was_granted = self.may_be_granted;
        self.may_be_granted |= is_granted;
        self.call.claimant.is_granted |= is_granted;

        let call =
            LockCall { key: self.call.key.clone(), claimant: Claimant { is_granted, ..self.call.claimant } };
        let claim = Operation::Claim(Box::new(Claim { call, txn }));
        let answer = self.node.write(claim, options, result_of!(Txn)).await;

        self.has_claim = had_claim || answer.as_ref().err().is_none_or(Error::maybe_committed);
        let has_succeeded = answer.as_ref().map_or_else(Error::maybe_committed, |it| it.result.succeeded);
        self.may_be_granted = was_granted || (is_granted && has_succeeded);
        answer
    }

    /// Whether the entry should outlast this call, for a client that may come back.
    fn keeps_place(&self) -> bool {
        let is_expired = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        OnFailure::of(&self.call) == OnFailure::KeepsPlace && !self.may_be_granted && !is_expired
    }
}

impl EntryClaim for RunningCall {
    fn enter(
        &mut self,
        txn: Txn,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>> {
        Box::pin(self.claim(false, txn, options))
    }

    fn confirm(
        &mut self,
        txn: Txn,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>> {
        Box::pin(self.claim(true, txn, options))
    }

    fn keep(mut self: Box<Self>) {
        self.has_claim = false;
    }

    fn withdraw(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.has_claim = self.node.inner.lock_calls.withdraw(vec![self.call.clone()]).await.is_err();
        })
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.node.inner.lock_calls.end(&self.call, self.has_claim && !self.keeps_place());
    }
}
