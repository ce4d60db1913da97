//! Takes the steps of a plan. Transactions are small and follow each other, so that other clients' writes never wait
//! long.

use quorate_client::api::{AuthApi, KvApi};
use quorate_types::{
    Compare, CompareTarget, Consistency, Delete, Error, KeyRange, Limit, Op, OpResult, Operator, Range,
    Revision, Txn, TxnResult, WriteAnswer,
};

use super::{
    deletions::LaterDeletions,
    plan::is_restored,
    report::{Outcome, Report},
    steps::{Step, Steps},
};
use crate::{Context, Failure};

/// Fails unless the user may take all steps. A member checks the permissions in both branches of a transaction, so
/// operations in the branch that is not taken meet the checks of the real ones.
pub(super) async fn check_permissions(
    context: &Context<'_>,
    steps: &mut Steps,
    report: &Report,
) -> Result<(), Failure> {
    if !context.client.auth_status(context.options()).await?.enabled {
        return Ok(());
    }

    let (mut checked, total) = (0, steps.count);
    for batch in steps.batches()? {
        let mut batch = batch?;
        checked += batch.len();
        batch.retain(|step| !step.is_conflict);

        let mut parts = vec![batch];
        while let Some(part) = next_part(&mut parts) {
            let else_ops = part.iter().map(|step| Op::put(step.key.clone(), "")).collect();
            match context.client.txn_with(Txn { else_ops, ..Txn::default() }, context.options()).await {
                Ok(_) => {}
                Err(error) if is_too_large(&error) && part.len() > 1 => parts.extend(halves(part)),
                // The real write reports this key.
                Err(error) if is_too_large(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        report.progress(format_args!("permissions checked for {checked} of {total} keys"));
    }
    Ok(())
}

pub(super) struct Writer<'a, 'c> {
    pub context: &'a mut Context<'c>,
    pub deletions: LaterDeletions,
    pub report: &'a mut Report,
    /// The limit on a transaction's operations, once a member has named it. Exceeding it again is not harmless: if the
    /// connection breaks before the refusal arrives, the outcome is unknown, and the undo stops.
    pub txn_ops_max: Option<u64>,
}

impl Writer<'_, '_> {
    pub async fn write_all(&mut self, steps: &mut Steps) -> Result<(), Failure> {
        let (mut done, total) = (0, steps.count);
        for batch in steps.batches()? {
            let batch = batch?;
            done += batch.len();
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
            let (conflicts, part): (Vec<_>, Vec<_>) =
                part.into_iter().partition(|step| step.is_conflict || self.is_deleted_later(step));
            self.report_all(&conflicts, Outcome::Conflict)?;
            if part.is_empty() {
                continue;
            }
            if part.len() > 1 && self.txn_ops_max.is_some_and(|max| part.len() as u64 > max) {
                parts.extend(halves(part));
                continue;
            }

            self.report.has_sent_writes = true;
            match self.txn(conditional(&part)).await {
                Ok(answer) if answer.result.succeeded => self.confirm(part, answer.header.revision).await?,
                Ok(_) => parts.push(self.without_changed_keys(part).await?),
                Err(error) if is_too_large(&error) && part.len() > 1 => parts.extend(halves(part)),
                Err(error) if is_too_large(&error) => self.report_all(&part, Outcome::TooLarge)?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reports the steps that were taken at a revision. If a key was created and deleted just before, its condition has
    /// held by mistake, and the key is deleted again.
    async fn confirm(&mut self, steps: Vec<Step>, revision: Revision) -> Result<(), Failure> {
        self.report.wrote(revision);
        self.deletions.read_until_own(revision).await?;

        for step in steps {
            if !self.is_deleted_later(&step) {
                self.report.add(self.context, &step.key, Outcome::of(&step))?;
                continue;
            }

            let deletion = Step { value: None, mod_revision: revision, ..step };
            let answer = self.txn(conditional(std::slice::from_ref(&deletion))).await?;
            if answer.result.succeeded {
                self.report.wrote(answer.header.revision);
            }
            self.report.add(self.context, &deletion.key, Outcome::Conflict)?;
        }
        Ok(())
    }

    /// Reports the keys whose conditions have failed, and returns the other steps.
    async fn without_changed_keys(&mut self, steps: Vec<Step>) -> Result<Vec<Step>, Failure> {
        let get = |step: &Step| Range::new(KeyRange::key(step.key.clone()));
        let then_ops = steps.iter().map(|step| Op::Range(Range { keys_only: true, ..get(step) })).collect();
        let answer = self.txn(Txn { then_ops, ..Txn::default() }).await?;
        self.deletions.read_until(answer.header.revision).await?;

        let mut rest = Vec::new();
        for (step, result) in steps.into_iter().zip(answer.result.results) {
            let is_as_planned = matches!(result, OpResult::Range(found)
                if found.kvs.first().map_or(0, |pair| pair.mod_revision) == step.mod_revision);
            if is_as_planned {
                rest.push(step);
                continue;
            }

            // Another undo may have been faster.
            let now = self
                .context
                .client
                .range_with(get(&step), Consistency::default(), self.context.options())
                .await?;
            if is_restored(now.result.kvs.first(), step.value.as_deref()) {
                self.report.unchanged += 1;
            } else {
                self.report.add(self.context, &step.key, Outcome::Conflict)?;
            }
        }
        Ok(rest)
    }

    /// Whether a step would create a key that a later change has deleted.
    fn is_deleted_later(&self, step: &Step) -> bool {
        step.mod_revision == 0 && self.deletions.contains(&step.key)
    }

    fn report_all(&mut self, steps: &[Step], outcome: Outcome) -> Result<(), Failure> {
        Ok(steps.iter().try_for_each(|step| self.report.add(self.context, &step.key, outcome))?)
    }

    /// Sends a transaction. If it has too many operations, remembers the limit.
    async fn txn(&mut self, txn: Txn) -> Result<WriteAnswer<TxnResult>, Error> {
        let answer = self.context.client.txn_with(txn, self.context.options()).await;

        if let Err(error @ Error::TooLarge { limit, .. }) = &answer
            && error.limit() == Some(Limit::TxnOps)
        {
            self.txn_ops_max = Some(*limit);
        }
        answer
    }
}

/// Returns a transaction that takes the steps if all their keys are as planned.
fn conditional(steps: &[Step]) -> Txn {
    let keys = |step: &Step| KeyRange::key(step.key.clone());
    let compare = |step: &Step| Compare {
        keys: keys(step),
        operator: Operator::Equal,
        target: CompareTarget::ModRevision(step.mod_revision),
    };
    let op = |step: &Step| match &step.value {
        Some(value) => Op::put(step.key.clone(), value.clone()),
        None => Op::Delete(Delete { keys: keys(step), prev_kv: false }),
    };

    Txn {
        compares: steps.iter().map(compare).collect(),
        then_ops: steps.iter().map(op).collect(),
        ..Txn::default()
    }
}

/// Whether a request exceeds a limit that a smaller one may meet. A full index refuses requests of any size.
fn is_too_large(error: &Error) -> bool {
    matches!(error.limit(), Some(Limit::KeyBytes | Limit::ValueBytes | Limit::RequestBytes | Limit::TxnOps))
}

/// Takes the next part that is not empty from a stack.
fn next_part(parts: &mut Vec<Vec<Step>>) -> Option<Vec<Step>> {
    parts.retain(|part| !part.is_empty());
    parts.pop()
}

/// Returns the halves of a part, in the order for a stack.
fn halves(mut part: Vec<Step>) -> [Vec<Step>; 2] {
    [part.split_off(part.len() / 2), part]
}
