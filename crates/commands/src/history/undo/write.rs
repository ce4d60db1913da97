//! Takes the steps of a plan. Transactions are small and follow each other, so that other clients' writes never wait
//! long.

use std::slice;

use quorate_client::api::KvApi;
use quorate_types::{
    Compare, CompareTarget, Delete, Error, KeyRange, Limit, Op, OpResult, Operator, Put, Refusal, Revision,
    Txn,
};

use super::{
    deletions::LaterDeletions,
    leases::Leases,
    lost_write::{self, Fate},
    patience::{Patience, is_temporary},
    plan::read_key,
    report::Report,
    steps::{Action, Step, Steps},
};
use crate::{Context, Failure};

pub(super) struct Writer<'a, 'c, 'p> {
    context: &'a mut Context<'c>,
    report: &'a mut Report<'p>,
    patience: &'a Patience<'p>,
    deletions: LaterDeletions,
    leases: Leases,
    /// A revision that existed before the next transaction is sent.
    newest: Revision,
    /// The limit on a transaction's operations, once a member has named it.
    txn_ops_max: Option<u64>,
}

/// How a conditional transaction has ended.
enum Outcome {
    Applied(Revision),
    /// One of its keys is no longer as planned.
    Outdated,
    Rejected(Error),
}

impl<'a, 'c, 'p> Writer<'a, 'c, 'p> {
    pub fn new(
        context: &'a mut Context<'c>,
        report: &'a mut Report<'p>,
        patience: &'a Patience<'p>,
        deletions: LaterDeletions,
        newest: Revision,
    ) -> Self {
        Writer { context, report, patience, deletions, leases: Leases::default(), newest, txn_ops_max: None }
    }

    pub async fn write_all(&mut self, steps: &mut Steps) -> Result<(), Failure> {
        // Planning has taken time.
        self.deletions.read_until(self.newest, self.patience).await?;

        let (mut done, total) = (0, steps.count);
        for batch in steps.batches()? {
            let mut batch = batch?;
            done += batch.len();
            self.leases.check(self.context, self.patience, &mut batch).await?;
            self.write_batch(batch).await?;
            self.report.progress(format_args!("{done} of {total} keys done"));
        }
        Ok(())
    }

    /// Repeats a transaction without the keys that have made it fail. Each failure removes a key or halves a part, so
    /// this ends.
    async fn write_batch(&mut self, batch: Vec<Step>) -> Result<(), Failure> {
        let mut parts = vec![batch];
        while let Some(part) = next_part(&mut parts) {
            self.patience.interrupt.check()?;

            let part = self.without_skipped_keys(part)?;
            if part.is_empty() {
                continue;
            }
            if part.len() > 1 && self.txn_ops_max.is_some_and(|max| part.len() as u64 > max) {
                parts.extend(halves(part));
                continue;
            }

            match self.apply(&part).await? {
                Outcome::Applied(revision) => self.confirm(part, revision).await?,
                Outcome::Outdated => parts.push(self.without_changed_keys(part).await?),
                Outcome::Rejected(error) => parts.extend(self.after_rejection(part, error)?),
            }
        }
        Ok(())
    }

    /// Reports the steps that write nothing, and returns the others.
    fn without_skipped_keys(&mut self, steps: Vec<Step>) -> Result<Vec<Step>, Failure> {
        let mut rest = Vec::with_capacity(steps.len());
        for mut step in steps {
            if step.is_write() && self.is_deleted_later(&step) {
                step.set_action(Action::Conflict);
            }
            if step.is_write() {
                rest.push(step);
            } else {
                self.report.add(self.context, &step)?;
            }
        }
        Ok(rest)
    }

    /// Takes the steps in one transaction, and records its revision. Its conditions make it safe to repeat after an
    /// unknown outcome.
    async fn apply(&mut self, steps: &[Step]) -> Result<Outcome, Failure> {
        let answer = loop {
            let txn = self.context.client.txn_with(conditional(steps), self.context.options());
            match self.report.written.track(txn).await {
                Ok(answer) => break answer,
                Err(error) if is_temporary(&error) => self.patience.wait_out(error).await?,
                Err(error) => {
                    // A limit or an ended lease applies to the earlier attempts too.
                    if is_too_large(&error) || matches!(error, Error::LeaseNotFound(_)) {
                        self.report.written.is_in_doubt = false;
                    }
                    return Ok(Outcome::Rejected(error));
                }
            }
        };

        let revision = answer.header.revision;
        let outcome = if answer.result.succeeded {
            Outcome::Applied(revision)
        } else if self.report.written.is_in_doubt {
            self.find_earlier_attempt(steps, revision).await?
        } else {
            Outcome::Outdated
        };

        self.newest = revision;
        self.report.written.is_in_doubt = false;
        if let Outcome::Applied(revision) = outcome {
            self.report.written.revisions.push(revision);
        }
        Ok(outcome)
    }

    /// The conditions of a repeated transaction also fail if an earlier attempt was applied.
    async fn find_earlier_attempt(&self, steps: &[Step], last: Revision) -> Result<Outcome, Failure> {
        let source = &self.context.source();
        match self.patience.retry(|| lost_write::find(source, steps, self.newest, last)).await?? {
            Fate::Applied(revision) if revision > self.newest => return Ok(Outcome::Applied(revision)),
            Fate::Applied(_) | Fate::NotApplied => {}
            Fate::Unknown => self.patience.note(
                "the response to one write was lost, and its history is compacted: the list of this undo's revisions \
                 may lack that write",
            ),
        }
        Ok(Outcome::Outdated)
    }

    /// Returns the parts to try in place of one that the cluster has rejected.
    fn after_rejection(&mut self, mut part: Vec<Step>, error: Error) -> Result<Vec<Vec<Step>>, Failure> {
        let action = match &error {
            Error::LeaseNotFound(lease) if part.iter().any(|step| step.lease == *lease) => {
                self.leases.end(*lease, &mut part);
                return Ok(vec![part]);
            }
            Error::TooLarge { limit, .. } if is_too_large(&error) => {
                if error.limit() == Some(Limit::TxnOps) {
                    self.txn_ops_max = Some(*limit);
                }
                Action::TooLarge
            }
            // The permissions for the keys were checked, but a lease needs its own.
            _ if error.refusal() == Some(Refusal::PermissionDenied) && part.iter().any(Step::needs_lease) => {
                Action::LeaveDenied
            }
            _ => return Err(error.into()),
        };

        if let [culprit] = &mut part[..] {
            culprit.set_action(action);
            return Ok(vec![part]);
        }
        Ok(halves(part).into())
    }

    /// Reports the steps that were taken at a revision. If a key was created and deleted just before, its condition has
    /// held by mistake, and the key is deleted again.
    async fn confirm(&mut self, steps: Vec<Step>, revision: Revision) -> Result<(), Failure> {
        // Count first, because a signal can end the wait for the deletions.
        for step in &steps {
            self.report.add(self.context, step)?;
        }
        self.deletions.read_until_own(revision, self.patience).await?;

        for step in steps {
            if !self.is_deleted_later(&step) {
                continue;
            }

            let mut deletion = Step { value: None, mod_revision: revision, ..step };
            if let Outcome::Rejected(error) = self.apply(slice::from_ref(&deletion)).await? {
                return Err(error.into());
            }
            deletion.set_action(Action::Conflict);
            self.report.restored -= 1;
            self.report.add(self.context, &deletion)?;
        }
        Ok(())
    }

    /// Reports the keys whose conditions have failed, and returns the other steps.
    async fn without_changed_keys(&mut self, steps: Vec<Step>) -> Result<Vec<Step>, Failure> {
        let get = |step: &Step| Op::get(KeyRange::key(step.key.clone()));
        let gets = Txn { then_ops: steps.iter().map(get).collect(), ..Txn::default() };
        let answer = self
            .patience
            .retry(|| self.context.client.txn_with(gets.clone(), self.context.options()))
            .await??;
        self.deletions.read_until(answer.header.revision, self.patience).await?;

        let source = &self.context.source();
        let mut rest = Vec::new();
        for (mut step, result) in steps.into_iter().zip(answer.result.results) {
            // Large values can fill the response, which then leaves out the remaining pairs.
            let now = match result {
                OpResult::Range(mut found) if !found.more => found.kvs.pop(),
                _ => self.patience.retry(|| read_key(source, &step.key, 0)).await??,
            };
            if now.as_ref().map_or(0, |pair| pair.mod_revision) == step.mod_revision {
                rest.push(step);
                continue;
            }

            // Another undo may have been faster.
            if step.has_led_to(now.as_ref()) {
                self.report.unchanged += 1;
            } else {
                step.set_action(Action::Conflict);
                self.report.add(self.context, &step)?;
            }
        }
        Ok(rest)
    }

    /// Whether a step would create a key that a later change has deleted.
    fn is_deleted_later(&self, step: &Step) -> bool {
        step.mod_revision == 0 && self.deletions.contains(&step.key)
    }
}

/// Returns a transaction that takes the steps if all their keys are as planned.
pub(super) fn conditional(steps: &[Step]) -> Txn {
    let keys = |step: &Step| KeyRange::key(step.key.clone());
    let compare = |step: &Step| Compare {
        keys: keys(step),
        operator: Operator::Equal,
        target: CompareTarget::ModRevision(step.mod_revision),
    };
    let op = |step: &Step| match step.value.clone() {
        Some(value) => Op::Put(Put { key: step.key.clone(), value, lease: step.lease, prev_kv: false }),
        None => Op::Delete(Delete { keys: keys(step), prev_kv: false }),
    };

    Txn {
        compares: steps.iter().map(compare).collect(),
        then_ops: steps.iter().map(op).collect(),
        ..Txn::default()
    }
}

/// Whether a request exceeds a limit that a smaller one may meet. A full index refuses requests of any size.
pub(super) fn is_too_large(error: &Error) -> bool {
    use Limit::{KeyBytes, KeysDeleted, RequestBytes, TxnOps, ValueBytes};

    matches!(error.limit(), Some(KeyBytes | ValueBytes | RequestBytes | TxnOps | KeysDeleted))
}

/// Takes the next part that is not empty from a stack.
pub(super) fn next_part(parts: &mut Vec<Vec<Step>>) -> Option<Vec<Step>> {
    parts.retain(|part| !part.is_empty());
    parts.pop()
}

/// Returns the halves of a part, in the order for a stack.
pub(super) fn halves(mut part: Vec<Step>) -> [Vec<Step>; 2] {
    [part.split_off(part.len() / 2), part]
}
