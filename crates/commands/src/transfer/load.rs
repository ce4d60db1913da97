//! Writes the pairs of a file: finds those that differ, has the cluster check them, and puts them.

use std::{path::Path, process::ExitCode};

use bytes::Bytes;
use quorate_client::{
    api::{AuthApi, KvApi},
    recipes::leave,
};
use quorate_types::{Error, KeyRange, Op, OpResult, Refusal, Txn, error::printable};
use serde_json::json;
use tokio::time::Instant;

use super::{
    file,
    formats::{self, Contents},
};
use crate::{
    Context, Failure, OutputForm, args::LoadFormat, interrupt::Interrupt, note, output, revisions::Written,
};

/// The number of pairs per transaction. It is lowered if the cluster finds one too large.
pub const BATCH_PAIRS: usize = 128;
pub const BATCH_BYTES: usize = 1 << 20;

type Pair = (Bytes, Bytes);

pub async fn load(
    context: &mut Context<'_>,
    path: &Path,
    bytes_max: u64,
    format: Option<LoadFormat>,
) -> Result<ExitCode, Failure> {
    let contents = file::read(path, bytes_max).and_then(|text| formats::parse(&text, format));
    let Contents { pairs, left_out, flagged } =
        contents.map_err(|why| Failure::usage(format!("{}: {why}; nothing was loaded", path.display())))?;
    let pairs = Vec::from_iter(pairs);

    let mut loader = Loader { context, batch_pairs: BATCH_PAIRS, put: 0, written: Written::default() };
    let outcome = loader.write(&pairs).await;
    let Loader { put, written, .. } = loader;
    // A session that stays open expires by itself.
    leave(Instant::now(), context.client.close_session()).await;

    if let Err(failure) = outcome {
        if written.is_nothing() {
            return Err(failure);
        }
        let progress = format!("writing {put} keys");
        return Err(written.stopped_by(context, failure, &progress, json!({ "written": put })));
    }

    let (loaded, unchanged) = (pairs.len(), pairs.len() - put);
    if !written.revisions.is_empty() {
        note(format_args!("wrote {}", written.revisions));
    }
    left_out.report(loaded);
    if flagged > 0 {
        note(format_args!("Quorate stores no flags, so it dropped the flags of {flagged} key(s)"));
    }
    if context.global.output == OutputForm::Json {
        let counts = json!({ "loaded": loaded, "unchanged": unchanged, "left_out": left_out.total(), "revisions": written.revisions });
        output::json(context.out, &counts)?;
    } else {
        if unchanged > 0 {
            note(format_args!("{unchanged} of {loaded} keys were unchanged, and were not written again"));
        }
        writeln!(context.out, "{loaded} loaded")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The step of a load for which a batch is sent.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Compare,
    /// A member checks the sizes and permissions in both branches of a transaction. So puts in the branch that is not
    /// taken meet the checks of the real ones, and change nothing.
    Rehearse,
    Put,
}

impl Step {
    fn txn(self, batch: &[Pair]) -> Txn {
        let puts = || batch.iter().map(|(key, value)| Op::put(key.clone(), value.clone())).collect();
        let gets = || batch.iter().map(|(key, _)| Op::get(KeyRange::key(key.clone()))).collect();
        match self {
            Step::Compare => Txn { then_ops: gets(), ..Txn::default() },
            Step::Rehearse => Txn { else_ops: puts(), ..Txn::default() },
            Step::Put => Txn { then_ops: puts(), ..Txn::default() },
        }
    }
}

struct Loader<'a, 'c> {
    context: &'a Context<'c>,
    batch_pairs: usize,
    /// The number of pairs that were written.
    put: usize,
    written: Written,
}

impl Loader<'_, '_> {
    async fn write(&mut self, pairs: &[Pair]) -> Result<(), Failure> {
        let changed = self.changed(pairs).await?;
        self.check(&changed).await?;

        let interrupt = Interrupt::default();
        interrupt.run(self.put_all(&changed, &interrupt)).await
    }

    /// Returns the pairs that the store does not hold yet. A key that expires differs from one that does not.
    async fn changed(&mut self, mut pairs: &[Pair]) -> Result<Vec<Pair>, Failure> {
        let mut changed = Vec::new();
        while let Some((first, _)) = pairs.first() {
            let (mut count, results) = self.send(Step::Compare, pairs).await;
            let results = match results {
                // A user may be allowed to write keys without reading them.
                Err(error) if error.refusal() == Some(Refusal::PermissionDenied) => Vec::new(),
                results => results.map_err(|error| refused(first, error))?,
            };
            // Large stored values can fill the response. The next batch reads the remaining keys.
            let is_cut = |result: &OpResult| matches!(result, OpResult::Range(found) if found.more);
            count = results.iter().position(is_cut).map_or(count, |complete| complete.max(1));
            for (index, pair) in pairs[..count].iter().enumerate() {
                let is_stored = matches!(results.get(index), Some(OpResult::Range(found))
                    if found.kvs.first().is_some_and(|kv| kv.value == pair.1 && kv.lease == 0));
                changed.extend((!is_stored).then(|| pair.clone()));
            }
            pairs = &pairs[count..];
        }
        Ok(changed)
    }

    /// Fails if the cluster would refuse a pair for its size, or for a missing permission.
    async fn check(&mut self, pairs: &[Pair]) -> Result<(), Failure> {
        let sizes: [fn(&Pair) -> usize; 3] =
            [|(key, _)| key.len(), |(_, value)| value.len(), |(key, value)| key.len() + value.len()];
        let mut largest =
            Vec::from_iter(sizes.iter().filter_map(|size| pairs.iter().max_by_key(|pair| size(pair))));
        largest.dedup();
        for pair in largest {
            self.rehearse(std::slice::from_ref(pair)).await?;
        }
        if !pairs.is_empty() && self.context.client.auth_status(self.context.options()).await?.enabled {
            let keys: Vec<Pair> = pairs.iter().map(|(key, _)| (key.clone(), Bytes::new())).collect();
            self.rehearse(&keys).await?;
        }
        Ok(())
    }

    async fn rehearse(&mut self, mut pairs: &[Pair]) -> Result<(), Failure> {
        while let Some((first, _)) = pairs.first() {
            let (count, results) = self.send(Step::Rehearse, pairs).await;
            results.map_err(|error| refused(first, error))?;
            pairs = &pairs[count..];
        }
        Ok(())
    }

    async fn put_all(&mut self, pairs: &[Pair], interrupt: &Interrupt) -> Result<(), Failure> {
        while let Some((first, _)) = pairs.get(self.put) {
            interrupt.check()?;

            let (count, results) = self.send(Step::Put, &pairs[self.put..]).await;
            if let Err(error) = results {
                note(format_args!(
                    "stopped at {}, after {} of {} keys",
                    printable(first),
                    self.put,
                    pairs.len()
                ));
                return Err(error.into());
            }
            self.put += count;
        }
        Ok(())
    }

    /// Sends a batch of the first pairs, and returns its length with the results. A batch that may have failed because
    /// of one pair is halved until that pair is alone.
    async fn send(&mut self, step: Step, pairs: &[Pair]) -> (usize, Result<Vec<OpResult>, Error>) {
        loop {
            let batch = batch(pairs, self.batch_pairs);
            let txn = self.context.client.txn_with(step.txn(batch), self.context.options());
            let outcome = if step == Step::Put { self.written.track(txn).await } else { txn.await };
            match outcome {
                Err(error) if batch.len() > 1 && concerns_one_pair(step, &error) => {
                    self.batch_pairs = batch.len() / 2
                }
                Err(error) => return (batch.len(), Err(error)),
                Ok(answer) => {
                    if step == Step::Put {
                        self.written.revisions.push(answer.header.revision);
                    }
                    return (batch.len(), Ok(answer.result.results));
                }
            }
        }
    }
}

fn concerns_one_pair(step: Step, error: &Error) -> bool {
    matches!(error, Error::TooLarge { .. })
        || (step == Step::Rehearse && error.refusal() == Some(Refusal::PermissionDenied))
}

/// Reports a failure before the first write. `key` is the first one of the batch.
fn refused(key: &[u8], error: Error) -> Failure {
    let is_culprit = concerns_one_pair(Step::Rehearse, &error);
    let culprit = if is_culprit { format!("the key {} is refused: ", printable(key)) } else { String::new() };
    let failure = Failure::from(error);
    Failure { message: format!("{culprit}{}; nothing was loaded", failure.message), ..failure }
}

fn batch(pairs: &[Pair], pairs_max: usize) -> &[Pair] {
    let mut bytes = 0;
    let fitting = pairs.iter().take(pairs_max).take_while(|(key, value)| {
        bytes += key.len() + value.len();
        bytes <= BATCH_BYTES
    });
    &pairs[..fitting.count().max(1)]
}
