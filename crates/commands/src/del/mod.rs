//! `del`. A range that is too large for one write is deleted in batches.

mod locks;

use std::{process::ExitCode, time::Duration};

use futures::future::select_ok;
use quorate_client::api::KvApi;
use quorate_types::{
    CallOptions, Consistency, Delete, DeleteResult, Error, KeyRange, Limit, Range, WriteAnswer,
};
use serde::Serialize;
use serde_json::json;

use self::locks::Deleter;
use crate::{
    Context, Failure,
    args::DelArgs,
    interrupt::Interrupt,
    note,
    output::DeleteObject,
    revisions::{Revisions, Written},
    success_if,
};

/// How long `del` waits for a member to say whether the history is at risk.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a `del` that was split.
#[derive(Serialize)]
struct SplitObject<'a> {
    #[serde(flatten)]
    total: DeleteObject,
    revisions: &'a Revisions,
}

pub(super) async fn del(context: &mut Context<'_>, args: DelArgs) -> Result<ExitCode, Failure> {
    let delete = Delete { keys: args.keys.range(), prev_kv: args.prev_kv };
    let is_range = delete.keys.single().is_none();
    let deleter = Deleter::new(context, args.guards, is_range && !args.force);

    let deleted = match deleter.delete(&delete).await {
        Err(error)
            if let Some(limit) = exceeded_key_limit(&error)
                && !delete.prev_kv =>
        {
            split(context, delete.keys, deleter, limit).await?
        }
        answer => print_whole(context, answer?)?,
    };

    if is_range && deleted > 0 {
        context.out.flush()?;
        warn_if_history_is_at_risk(context).await;
    }
    Ok(success_if(deleted > 0 || args.missing_ok))
}

/// Returns the limit on the keys of one write, if a delete or its condition has exceeded it.
fn exceeded_key_limit(error: &Error) -> Option<u64> {
    let Error::TooLarge { limit, .. } = error else { return None };
    matches!(error.limit(), Some(Limit::KeysDeleted | Limit::KeysVisited)).then_some(*limit)
}

/// Warns if the cluster may soon discard the history that `undo` needs. Any member can tell, so the first answer counts.
async fn warn_if_history_is_at_risk(context: &Context<'_>) {
    let options =
        CallOptions { timeout: Some(STATUS_TIMEOUT.min(context.global.timeout)), ..context.options() };
    let endpoints = context.client.endpoints();
    let statuses = endpoints.iter().map(|endpoint| context.client.status(endpoint, options.clone()));

    if select_ok(statuses).await.is_ok_and(|(status, _)| status.history_at_risk) {
        note(
            "warning: the index or the disks are nearly full, so the cluster may discard the old values within seconds. \
             If this delete was a mistake, run `quorate undo` or `quorate backup save` now",
        );
    }
}

/// Prints the result of a delete that took one write, and returns the number of deleted keys.
fn print_whole(context: &mut Context<'_>, answer: WriteAnswer<DeleteResult>) -> Result<u64, Failure> {
    let deleted = answer.result.deleted;
    context.print_write(answer, DeleteObject::from, |context, answer| {
        writeln!(context.out, "{deleted} deleted, revision {}", answer.header.revision)?;
        context.print_pairs(&answer.result.prev_kvs, false)
    })?;
    Ok(deleted)
}

/// Deletes a range in batches, prints the result, and returns the number of deleted keys.
async fn split(
    context: &mut Context<'_>,
    keys: KeyRange,
    deleter: Deleter,
    limit: u64,
) -> Result<u64, Failure> {
    note(format_args!("more than {limit} keys: deleting them in several revisions"));

    let interrupt = Interrupt::default();
    let mut batches = Batches { deleter, deleted: 0, written: Written::default() };
    let outcome = interrupt.run(batches.delete_all(context, keys, limit, &interrupt)).await;

    let Batches { deleted, written, .. } = batches;
    let mut answer = match outcome {
        Ok(answer) if deleted == 0 => return print_whole(context, answer),
        Ok(answer) => answer,
        Err(failure) if written.is_nothing() => return Err(failure),
        Err(failure) => {
            let progress = format!("deleting {deleted} keys");
            return Err(written.stopped_by(context, failure, &progress, json!({ "deleted": deleted })));
        }
    };

    answer.result.deleted = deleted;
    let revisions = &written.revisions;
    let object = |total: DeleteResult| SplitObject { total: total.into(), revisions };
    context
        .print_write(answer, object, |context, _| writeln!(context.out, "{deleted} deleted, {revisions}"))?;
    Ok(deleted)
}

/// The state of a delete that is split.
struct Batches {
    deleter: Deleter,
    deleted: u64,
    written: Written,
}

impl Batches {
    /// Returns the answer to the last batch.
    async fn delete_all(
        &mut self,
        context: &Context<'_>,
        mut rest: KeyRange,
        limit: u64,
        interrupt: &Interrupt,
    ) -> Result<WriteAnswer<DeleteResult>, Failure> {
        // Use half the limit, because other clients may add keys in the meantime.
        let mut keys_max = limit / 2;
        loop {
            let batch = Batch::read(context, &rest, keys_max).await?;
            interrupt.check()?;

            let answer = match self.delete(batch.keys).await {
                // An old log format lets a condition visit more keys than a write may delete.
                Err(error)
                    if let Some(limit) = exceeded_key_limit(&error)
                        && keys_max > 1 =>
                {
                    keys_max = keys_max.min(limit) / 2;
                    continue;
                }
                answer => answer?,
            };
            let Some(next) = batch.rest else { return Ok(answer) };
            rest = next;
        }
    }

    async fn delete(&mut self, keys: KeyRange) -> Result<WriteAnswer<DeleteResult>, Error> {
        let delete = Delete { keys, prev_kv: false };
        let answer = self.written.track(self.deleter.delete(&delete)).await?;

        // A delete that finds no key creates no revision. Its header has that of another client's write.
        if answer.result.deleted > 0 {
            self.deleted += answer.result.deleted;
            self.written.revisions.push(answer.header.revision);
        }
        Ok(answer)
    }
}

/// The first keys of a range.
struct Batch {
    keys: KeyRange,
    /// The part of the range that follows, unless it had no keys.
    rest: Option<KeyRange>,
}

impl Batch {
    async fn read(context: &Context<'_>, range: &KeyRange, keys_max: u64) -> Result<Batch, Error> {
        let page = Range { keys_only: true, limit: keys_max, ..Range::new(range.clone()) };
        let found = context.client.range_with(page, Consistency::default(), context.options()).await?.result;

        let last = found.kvs.last().filter(|_| found.more);
        let next = last.and_then(|last| KeyRange::key(last.key.clone()).end);
        let keys = KeyRange::interval(range.start.clone(), next.clone().or_else(|| range.end.clone()));

        let rest = next.map(|next| KeyRange::interval(next, range.end.clone()));
        Ok(Batch { keys, rest })
    }
}
