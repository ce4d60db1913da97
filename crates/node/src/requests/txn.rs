//! Requests whose answers can have any size: transactions, and writes that return the pairs that they replace.
//!
//! A transaction that only reads is a read like any other, and needs no log entry. A write goes through the log.
//! If its answer is large, this member reads it from the history afterwards, so that it delays no other write.

use std::{mem::discriminant, sync::Arc};

use futures::future::BoxFuture;
use quorate_store::state::{self, Command, Need, Operation, Outcome, Plan};
use quorate_types::{
    CallOptions, Consistency, DeleteResult, Error, Evidence, KeyValue, OpResult, RangeResult, TxnResult,
    WriteAnswer, WriteEvidence,
};
use tokio::time::Instant;

use super::{
    pairs::{Fetched, PairReader},
    write::typed,
};
use crate::{Node, admission::ReadQueue, call::Origin};

/// The answer to a transaction, with the evidence if it was served as a read.
type Transacted = (WriteAnswer<Fetched>, Option<Evidence>);

impl Node {
    /// Runs a put, a delete or a transaction. A put or a delete has one result.
    ///
    /// A transaction that only reads is served at `consistency`, and comes with evidence. With a guard or in a
    /// session it goes through the log like a write, because only apply checks those.
    pub fn transact(
        &self,
        op: Operation,
        consistency: Consistency,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<Transacted, Error>> {
        Box::pin(async move {
            if is_read(&op, &options) {
                let (answer, evidence) = Box::pin(self.read_only(op, consistency, options)).await?;
                return Ok((answer, Some(evidence)));
            }
            Ok((self.write_and_fetch(op, options, |op, options| self.write_any(op, options)).await?, None))
        })
    }

    /// Like [`Node::transact`], but returns all pairs, and what `extract` makes of the results.
    pub async fn transact_whole<T>(
        &self,
        op: Operation,
        options: CallOptions,
        extract: impl FnOnce(TxnResult) -> Result<T, Error>,
    ) -> Result<WriteAnswer<T>, Error> {
        let (answer, _) = self.transact(op, Consistency::default(), options).await?;
        whole(answer, extract).await
    }

    /// Evaluates a transaction that only reads. The log position in the answer is the one that it was read at.
    async fn read_only(
        &self,
        op: Operation,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<(WriteAnswer<Fetched>, Evidence), Error> {
        let node = &self.inner;
        let mut call = self.enter(options).await?;
        let command = Command::from(op);
        state::validate_command(&command, self.limits())?;
        let plan = Arc::new(plan_of(&command.op)?);
        self.authorize(Need::Answer(&plan), call.deadline).await?;
        let (permit, proof) = self.admit_and_prove(consistency, &mut call).await?;
        if matches!(call.origin, Origin::EtcdClient(_)) {
            // etcd limits the wait for the leader, but not the read. The client's own deadline cancels it.
            call.deadline = Instant::now() + node.base.config.timeout_max;
        }
        let (hold, view) = node.state.hold_history();
        let is_at_revision = plan.names_revision();
        let queue = if command.op.has_ranges() { ReadQueue::Large } else { ReadQueue::Point };
        // The view is fixed, so this check is as new as the data.
        self.check(Need::Answer(&plan))?;
        let evaluated = plan.clone();
        let evaluate =
            move |state: &_, is_cancelled: &dyn Fn() -> bool| evaluated.evaluate(state, &view, is_cancelled);
        let results = match node.state.has_slow_reads() || node.state.is_expensive(&command.op) {
            true => node.reads.read_slowly(queue, permit, &call, evaluate).await?,
            false => evaluate(&node.state, &|| false).map_err(|error| node.base.unreadable(error))?,
        };
        let evidence = node.reads.evidence(proof, &view, is_at_revision, &call);
        let header = node.header(call.request_id.clone(), &view);
        let (log_index, log_term) = view.applied.map_or((0, 0), |at| (at.index, at.term));
        let result = Fetched::new(
            results,
            PairReader { node: self.clone(), call, plan, _hold: hold, written_at: None },
        );
        let write = WriteEvidence { log_index, log_term, deduplicated: false };
        Ok((WriteAnswer { header, result, write }, evidence))
    }

    /// Lets `write` apply the operation, and reads its answer from the history if that is large.
    pub(crate) async fn write_and_fetch<F: Future<Output = Result<WriteAnswer<Outcome>, Error>>>(
        &self,
        op: Operation,
        options: CallOptions,
        write: impl FnOnce(Operation, CallOptions) -> F,
    ) -> Result<WriteAnswer<Fetched>, Error> {
        let (plan, kind) = (plan_of(&op)?, discriminant(&outcome_of(&op)));
        let (timeout, began) = (options.timeout, Instant::now());
        // Taken before the write, because a compaction may directly follow it in the log.
        let (hold, _) = self.inner.state.hold_history();
        let results = |outcome| match outcome {
            Outcome::Deferred(result) => Some((result, true)),
            _ if discriminant(&outcome) != kind => None,
            outcome => outcome.into_results().ok().map(|result| (result, false)),
        };
        let WriteAnswer { header, result: (result, is_deferred), write } =
            typed(write(op, options).await?, results)?;
        if !is_deferred {
            return Ok(WriteAnswer { header, result: Fetched::Whole(result), write });
        }
        let request_id = Some(header.request_id.clone());
        let mut call = self.begin(CallOptions { timeout, request_id, ..CallOptions::default() });
        call.deadline -= began.elapsed();
        let reader = PairReader {
            node: self.clone(),
            call,
            plan: Arc::new(plan),
            _hold: hold,
            written_at: Some(header.revision),
        };
        let result = Box::pin(self.fetch_deferred(result, write.log_index, header.revision, reader)).await?;
        Ok(WriteAnswer { header, result, write })
    }

    /// Begins to read the answer to the write in the log entry `index`, once this member has applied it.
    async fn fetch_deferred(
        &self,
        result: TxnResult,
        index: u64,
        revision: u64,
        reader: PairReader,
    ) -> Result<Fetched, Error> {
        let node = &self.inner;
        let queues_when_overloaded = matches!(self.origin, Origin::EtcdClient(_));
        let timeout = if queues_when_overloaded { node.base.config.timeout_max } else { reader.call.left() };
        let call = reader.call_with(timeout);
        let plan = reader.plan.clone();
        let complete = move |state: &_, is_cancelled: &dyn Fn() -> bool| {
            plan.complete(state, result, revision, is_cancelled)
        };
        let results = async {
            node.applied.wait_for(index, &call).await?;
            // The answer may be a stored one, and the request with the same seq need not be the same.
            self.check(Need::Answer(&reader.plan))?;
            let permit = node.admission.next_read(&call).await?;
            node.reads.read_slowly(ReadQueue::Large, permit, &call, complete).await
        };
        let results = results.await.map_err(|error| reader.failed(error))?;
        Ok(Fetched::new(results, reader))
    }
}

/// Whether an operation needs no log entry.
pub(crate) fn is_read(op: &Operation, options: &CallOptions) -> bool {
    op.is_read_only() && options.guards.is_empty() && options.session.is_none()
}

/// Reads all pairs of an answer, and returns what `extract` makes of the results.
pub(crate) async fn whole<T>(
    answer: WriteAnswer<Fetched>,
    extract: impl FnOnce(TxnResult) -> Result<T, Error>,
) -> Result<WriteAnswer<T>, Error> {
    let WriteAnswer { header, result, write } = answer;
    Ok(WriteAnswer { header, result: extract(result.whole().await?)?, write })
}

fn plan_of(op: &Operation) -> Result<Plan, Error> {
    Plan::of(op).ok_or_else(|| Error::Protocol("the operation returns no pairs".to_owned()))
}

/// Returns an outcome of the kind that a put, a delete or a transaction has.
fn outcome_of(op: &Operation) -> Outcome {
    match op {
        Operation::Put(_) => Outcome::Put(None),
        Operation::Delete(_) => Outcome::Delete(DeleteResult::default()),
        _ => Outcome::Txn(TxnResult::default()),
    }
}

/// Extracts the result of a transaction's only operation, which is a put.
pub fn only_put(mut result: TxnResult) -> Result<Option<KeyValue>, Error> {
    let Some(OpResult::Put(previous)) = result.results.pop() else { return Err(wrong_result()) };
    Ok(previous)
}

/// Extracts the result of a transaction's only operation, which is a delete.
pub fn only_delete(mut result: TxnResult) -> Result<DeleteResult, Error> {
    let Some(OpResult::Delete(result)) = result.results.pop() else { return Err(wrong_result()) };
    Ok(result)
}

/// Extracts the result of a transaction's only operation, which is a range.
pub fn only_range(mut result: TxnResult) -> Result<RangeResult, Error> {
    let Some(OpResult::Range(result)) = result.results.pop() else { return Err(wrong_result()) };
    Ok(result)
}

fn wrong_result() -> Error {
    Error::Invalid("this session already used this seq for a different kind of request".to_owned())
}
