//! The loop that all updates share.
//!
//! It repeats only after an answer that proves that nothing was written. Every other error ends it, so an
//! unknown outcome stays unknown and a change is never applied twice.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use quorate_types::{
    CallOptions, Compare, Error, KeyRange, KeyValue, LeaseId, Level, Op, OpResult, Put, Range, Revision, Txn,
    TxnResult, WriteAnswer, error::printable,
};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{backend::SharedBackend, call::retry::WRITE_TIME_MIN, requests::steps::Steps, turns::Turn};

/// After repeated conflicts, a pause lasts up to 2 to this power times as long as an attempt. Longer pauses would
/// starve a writer that has lost, because a winning client does not pause at all.
const DOUBLINGS_MAX: u32 = 3;

/// The longest pause after a conflict.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The most time that is set aside for the next attempt. An attempt that took longer has probably waited for an election.
const ATTEMPT_MAX: Duration = Duration::from_millis(500);

/// An update keeps its turn for at least this long, however short the timeouts of the updates behind it are.
const STALL_MIN: Duration = Duration::from_secs(1);

/// A value to write, and its encoding.
pub(crate) struct NewValue<T> {
    pub value: T,
    pub encoded: Bytes,
}

/// The current pair of each key, or `None` if it is missing.
type OldPairs = Vec<Option<KeyValue>>;

/// The value to write to each key, or `None` to delete it.
type NewValues = Vec<Option<Bytes>>;

/// An update in progress.
pub(super) struct Update<'a> {
    api: &'a SharedBackend,
    keys: Vec<Bytes>,
    /// The level at which a single key is read. A read of several is linearizable.
    level: Level,
    steps: Steps,
    conflicts: u32,
    /// A key's lease, if the last attempt failed because that lease takes no writes.
    ended_lease: Option<LeaseId>,
}

impl<'a> Update<'a> {
    pub fn begin(api: &'a SharedBackend, keys: Vec<Bytes>, level: Level, options: CallOptions) -> Self {
        Update { api, keys, level, steps: Steps::begin(api, options), conflicts: 0, ended_lease: None }
    }

    /// Like [`Update::run`], for a single key.
    pub fn run_on_one<T, E: From<Error>>(
        self,
        mut change: impl FnMut(Option<KeyValue>) -> Result<NewValue<T>, E>,
    ) -> impl Future<Output = Result<WriteAnswer<T>, E>> {
        self.run(move |old| change(old[0].clone()).map(|new| (new.value, vec![Some(new.encoded)])))
    }

    /// Repeats `change` until its values are written. It also returns the result to report.
    pub async fn run<T, E: From<Error>>(
        mut self,
        mut change: impl FnMut(&[Option<KeyValue>]) -> Result<(T, NewValues), E>,
    ) -> Result<WriteAnswer<T>, E> {
        let _turns = self.wait_for_turns().await?;
        loop {
            let began = Instant::now();
            let old = self.read().await?;
            let (result, new) = change(&old)?;
            if let Some(WriteAnswer { header, write, .. }) = self.replace(old, new).await? {
                return Ok(WriteAnswer { header, result, write });
            }
            self.back_off(began.elapsed().min(ATTEMPT_MAX)).await?;
        }
    }

    /// Returns the keys in order. Fails if one is named twice, because it would get two values.
    fn sorted_keys(&self) -> Result<Vec<&Bytes>, Error> {
        let mut keys = Vec::from_iter(&self.keys);
        keys.sort();
        if let Some(same) = keys.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(Error::Invalid(format!("an update names key {} twice", printable(same[0]))));
        }
        Ok(keys)
    }

    /// Waits for this handle's earlier updates of the keys, and then for other writers that keep losing at them.
    fn wait_for_turns(&self) -> BoxFuture<'_, Result<Vec<Turn<'a>>, Error>> {
        Box::pin(async move {
            // All updates take their keys in the same order, so no two wait for each other.
            let keys = self.sorted_keys()?;
            let Some(turns) = self.api.update_turns() else { return Ok(Vec::new()) };

            // A write that begins just before the deadline would have an unknown outcome.
            let time = self.steps.left();
            let reserved = (time / 10).max(WRITE_TIME_MIN).min(time / 2);
            let until = Instant::now() + time - reserved;
            let half_time = Instant::now() + time / 2;

            let mut held = Vec::new();
            for key in keys {
                let turn = turns.join(key.clone());
                let waited = timeout_at(until, turn.wait((time / 2).max(STALL_MIN))).await;
                if waited.is_err() || (!time.is_zero() && self.steps.left().is_zero()) {
                    let key = printable(key);
                    return Err(Error::deadline(format!(
                        "earlier updates of key {key} in this handle's own queue"
                    )));
                }
                held.push(turn);
            }

            let contenders =
                Vec::from_iter(self.keys.iter().filter_map(|key| self.api.wait_for_contenders(key)));
            if !contenders.is_empty() {
                let _ = timeout_at(half_time, join_all(contenders)).await;
            }
            Ok(held)
        })
    }

    /// Reads all keys at one revision, so that the closure never sees half of another update.
    fn read(&self) -> BoxFuture<'_, Result<OldPairs, Error>> {
        Box::pin(async move {
            if let [key] = &self.keys[..] {
                return Ok(vec![self.read_one(key, 0).await?]);
            }

            let then_ops = self.keys.iter().cloned().map(Op::get).collect();
            let answer =
                self.api.txn_with(Txn { then_ops, ..Txn::default() }, self.steps.unguarded()).await?;

            let mut results = answer.result.results.into_iter();
            let mut pairs = Vec::new();
            for key in &self.keys {
                let Some(OpResult::Range(mut found)) = results.next() else {
                    return Err(Error::Protocol(format!("the answer lacks key {}", printable(key))));
                };

                // Large values do not all fit in one answer.
                let pair = if found.more {
                    self.read_one(key, answer.header.revision).await?
                } else {
                    found.kvs.pop()
                };
                pairs.push(pair);
            }
            Ok(pairs)
        })
    }

    /// Reads one key at `revision`, where 0 stands for the newest.
    async fn read_one(&self, key: &Bytes, revision: Revision) -> Result<Option<KeyValue>, Error> {
        let range = Range { revision, ..Range::new(KeyRange::key(key.clone())) };
        let mut answer = self.api.range_with(range, self.level.into(), self.steps.unguarded()).await?;
        Ok(answer.result.kvs.pop())
    }

    /// Writes the `new` values if all keys are still `old`. Returns `None` if one is not.
    fn replace(
        &mut self,
        old: OldPairs,
        new: NewValues,
    ) -> BoxFuture<'_, Result<Option<WriteAnswer<TxnResult>>, Error>> {
        Box::pin(async move {
            let mut txn = Txn::default();
            for ((key, old), new) in self.keys.iter().cloned().zip(old).zip(new) {
                // Unlike the value and the version, the revision also differs after the key was deleted and created again.
                let (unchanged, lease) = match old {
                    Some(old) => (Compare::mod_revision(old.key, old.mod_revision), old.lease),
                    None => (Compare::missing(key.clone()), 0),
                };
                txn.compares.push(unchanged);
                txn.then_ops.push(match new {
                    Some(value) => Op::Put(Put { key, value, lease, prev_kv: false }),
                    None => Op::delete(key),
                });
            }

            self.ended_lease = None;
            match self.api.txn_with(txn, self.steps.guarded()).await {
                Ok(answer) => Ok(answer.result.succeeded.then_some(answer)),
                // The key is about to be deleted with its lease. After a restore, that takes one more time to live.
                Err(Error::LeaseNotFound(lease)) => {
                    self.ended_lease = Some(lease);
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        })
    }

    /// Pauses after a conflict. The pause is random, and proportional to the time of the last `attempt`, so that
    /// it suits both an embedded node and a distant cluster.
    fn back_off(&mut self, attempt: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let longest = attempt.saturating_mul(1 << self.conflicts.min(DOUBLINGS_MAX)).min(PAUSE_MAX);
            let pause = longest.mul_f64(f64::from(self.api.env().random() as u32) / f64::from(u32::MAX));
            self.conflicts = self.conflicts.saturating_add(1);

            let key = Vec::from_iter(self.keys.iter().map(|key| printable(key))).join(" or ");
            self.steps.check_time(pause + attempt, || match self.ended_lease {
            Some(lease) => format!(
                "key {key} to be deleted with its lease {lease}, which has ended or comes from a backup: put the key to \
                 replace its lease"
            ),
            None => format!("other writers to leave key {key} alone (conflicts: {})", self.conflicts),
        })?;
            sleep(pause).await;
            Ok(())
        })
    }
}
