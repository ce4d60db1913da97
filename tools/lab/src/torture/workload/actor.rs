//! An actor: a client that runs one operation at a time and records each one in the history.

use std::{fmt::Display, future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_check::history::{
    Action, Condition, Expected, Found, Operation, Outcome, Seen, Step, Text, text,
};
use quorate_types::{
    CallOptions, Compare, CompareTarget, Consistency, Delete, Error, Guard, KeyRange, LeaseId, Level, NodeId,
    Op, OpResult, Operator, Put, Range, Revision, Route, Txn, TxnResult, WriteAnswer,
};
use rand::{RngExt, rngs::SmallRng};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{Part, client::StoreClient};
use crate::torture::{CALL_TIMEOUT, recorder::Recorder};

/// The staleness that bounded reads tolerate.
const MAX_AGE: Duration = Duration::from_millis(300);

/// The maximum number of attempts for a final read.
const FINAL_READ_ATTEMPTS: usize = 10;

/// Backoff after a failure, so that actors do not flood a cluster that is unavailable.
const FAILURE_PAUSE: Duration = Duration::from_millis(50);

/// A client that records its operations. Methods return `None` if an operation fails or its outcome
/// is unknown.
pub struct Actor {
    pub client: StoreClient,
    pub recorder: Arc<Recorder>,
    pub rng: SmallRng,
    part: Text,
    /// The prefix of the actor's keys: the name of its workload [`Part`], followed by the run's tag.
    root: String,
    process: u64,
    session: u64,
    /// The highest revision that the actor has received, for session reads.
    last_revision: Revision,
    /// The number of values that the actor has generated.
    values: u64,
    pub interval: Duration,
    next_start: Instant,
    stop: CancellationToken,
}

/// What an actor needs from the run.
pub struct Context {
    pub client: StoreClient,
    pub recorder: Arc<Recorder>,
    pub rng: SmallRng,
    /// The interval between the starts of consecutive operations.
    pub interval: Duration,
    /// Cancelled at the end of the run.
    pub stop: CancellationToken,
    /// A tag that identifies the run. Every key contains it.
    pub tag: String,
}

impl Actor {
    pub fn new(part: &str, context: Context) -> Actor {
        let Context { client, recorder, mut rng, interval, stop, tag } = context;

        let process = recorder.next_process();
        let session = recorder.next_process();

        // A random offset keeps the actors from all sending at the same moments.
        let next_start = Instant::now() + interval.mul_f64(rng.random_range(0.0..1.0));

        Actor {
            client,
            recorder,
            part: Text::from(part),
            root: format!("{part}/{tag}"),
            process,
            session,
            last_revision: 0,
            values: 0,
            interval,
            next_start,
            stop,
            rng,
        }
    }

    /// Returns a key under the actor's prefix.
    pub fn key(&self, rest: impl Display) -> String {
        format!("{}/{rest}", self.root)
    }

    /// Returns a key for requests that are not in the history. No watch or final read covers it.
    pub fn unrecorded_key(&self, rest: impl Display) -> String {
        format!("{}-unrecorded/{rest}", self.root)
    }

    /// Returns the key prefix that another part of the workload uses in this run.
    pub fn prefix_of(&self, part: Part) -> String {
        let tag = self.root.rsplit('/').next().unwrap_or_default();
        format!("{part}/{tag}/")
    }

    /// Returns a key that changes every `period_s` seconds, so that no key accumulates a long
    /// history.
    pub fn rotating_key(&self, period_s: u64, rest: impl Display) -> String {
        self.key(format_args!("{}/{rest}", self.recorder.elapsed().as_secs() / period_s))
    }

    /// Returns a value that is unique in the history.
    pub fn unique_value(&mut self) -> Text {
        self.values += 1;
        Text::from(format!("{}.{}", self.session, self.values))
    }

    /// The number of this actor's session in the history.
    pub fn session(&self) -> u64 {
        self.session
    }

    /// Fills in `max_age` for a bounded read, or `min_revision` for a session read. A session read must see
    /// everything that this actor has read and written.
    pub fn with_parameter(&self, level: Level) -> Level {
        match level {
            Level::Bounded { .. } => Level::Bounded { max_age: MAX_AGE },
            Level::Session { .. } => Level::Session { min_revision: self.last_revision },
            level => level,
        }
    }

    /// Waits until the next operation is due. Returns false at the end of the run.
    pub async fn next_turn(&mut self) -> bool {
        self.next_start = (self.next_start + self.interval).max(Instant::now());
        self.sleep_until(self.next_start).await
    }

    /// Sleeps for `time`. Returns false if the run ends first.
    pub async fn sleep(&mut self, time: Duration) -> bool {
        self.sleep_until(Instant::now() + time).await
    }

    async fn sleep_until(&self, time: Instant) -> bool {
        self.stop.run_until_cancelled(sleep_until(time)).await.is_some()
    }

    /// Whether the run has ended.
    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Returns the token that is cancelled at the end of the run.
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Runs and records an operation. `complete` adds the result to the action. `level` is `None`
    /// for writes.
    pub async fn record<T>(
        &mut self,
        action: Action,
        level: Option<Level>,
        call: impl Future<Output = Result<T, Error>>,
        complete: impl FnOnce(&T, &mut Action) -> Seen,
    ) -> Option<T> {
        // A read is stale only if it misses what was acknowledged before it began, so that revision is taken first.
        let index = self.recorder.next_index();
        let acknowledged = self.recorder.acknowledged();
        let start = self.recorder.now();
        let result = call.await;

        let mut operation = Operation {
            index,
            process: self.process,
            session: self.session,
            part: Some(self.part.clone()),
            call: start,
            ret: self.recorder.now(),
            action,
            outcome: Outcome::Ok,
            level,
            seen: None,
        };
        match &result {
            Ok(answer) => operation.seen = Some(complete(answer, &mut operation.action)),
            Err(error) => operation.outcome = Outcome::from_error(error, level.is_none()),
        }

        if let Some(refusal) = result.as_ref().err().filter(|error| error.refusal().is_some()) {
            self.recorder.refusal(refusal);
        }

        self.last_revision = self.last_revision.max(operation.revision());

        // An operation of unknown outcome may still be running, and a process runs only one at a time.
        if operation.is_unknown() {
            self.process = self.recorder.next_process();
        }
        self.recorder.operation(operation, acknowledged);

        if result.is_err() {
            self.next_start += FAILURE_PAUSE;
        }
        result.ok()
    }

    /// Sets a key.
    pub async fn write(&mut self, key: &str, value: Text) -> Option<Revision> {
        let put = Put { key: bytes(key), value: bytes(&value), ..Put::default() };
        self.put(Action::Write { key: key.into(), value }, put).await
    }

    /// Sets a key to a unique value and attaches it to a lease.
    pub async fn attach(&mut self, lease: LeaseId, key: &str) -> Option<Revision> {
        let value = self.unique_value();
        let put = Put { key: bytes(key), value: bytes(&value), lease, ..Put::default() };
        self.put(Action::Attach { lease, key: key.into(), value }, put).await
    }

    async fn put(&mut self, action: Action, put: Put) -> Option<Revision> {
        let client = self.client.clone();
        let answer = self.record(action, None, client.put(put), |answer, _| answer.into());
        Some(answer.await?.header.revision)
    }

    /// Sets a key if the lock is still held. Returns false if the lock was lost.
    pub async fn write_guarded(&mut self, lock: &str, guard: &Guard, key: &str, value: Text) -> Option<bool> {
        let put = Put { key: bytes(key), value: bytes(&value), ..Put::default() };
        let token = guard.fencing_token;
        let action = Action::Guarded { lock: lock.into(), token, key: key.into(), value, done: None };

        // A lost lock is a definite answer, so it is not recorded as an error.
        let client = self.client.clone();
        let call = async move {
            match client.put_guarded(put, guard).await {
                Ok(answer) => Ok(Some(answer)),
                Err(Error::LockLost { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };

        let complete = |put: &Option<WriteAnswer<_>>, action: &mut Action| {
            if let Action::Guarded { done, .. } = action {
                *done = Some(put.is_some());
            }
            put.as_ref().map(Seen::from).unwrap_or_default()
        };
        self.record(action, None, call, complete).await.map(|put| put.is_some())
    }

    /// Deletes a key. Returns whether it existed.
    pub async fn delete(&mut self, key: &str) -> Option<bool> {
        let delete = Delete { keys: KeyRange::key(bytes(key)), prev_kv: false };
        let client = self.client.clone();
        let action = Action::Delete { key: key.into(), existed: None };

        let answer = self.record(action, None, client.delete(delete), |answer, action| {
            if let Action::Delete { existed, .. } = action {
                *existed = Some(answer.result.deleted > 0);
            }
            answer.into()
        });
        answer.await.map(|answer| answer.result.deleted > 0)
    }

    /// Reads a key. Returns `Some(None)` if it does not exist.
    pub async fn read(&mut self, consistency: Consistency, key: &str) -> Option<Option<Found>> {
        let range = Range::new(KeyRange::key(bytes(key)));
        let (action, level) = (Action::Read { key: key.into(), found: None }, Some(consistency.level));
        let client = self.client.clone();
        let call = client.range(range, consistency);

        let answer = self.record(action, level, call, |answer, action| {
            if let Action::Read { found, .. } = action {
                *found = Some(answer.result.kvs.first().map(Found::from));
            }
            answer.seen
        });
        answer.await.map(|answer| answer.result.kvs.first().map(Found::from))
    }

    /// Reads all keys with a prefix. Returns the revision of the answer.
    pub async fn range(&mut self, consistency: Consistency, prefix: &str) -> Option<Revision> {
        let range = Range::new(KeyRange::prefix(bytes(prefix)));
        let (action, level) = (Action::Range { prefix: prefix.into(), found: None }, Some(consistency.level));
        let client = self.client.clone();
        let call = client.range(range, consistency);

        let answer = self.record(action, level, call, |answer, action| {
            if let Action::Range { found, .. } = action {
                *found = Some(answer.result.kvs.iter().map(|kv| (text(&kv.key), kv.into())).collect());
            }
            answer.seen
        });
        Some(answer.await?.seen.revision)
    }

    /// Reads all keys with a prefix, retrying if necessary.
    ///
    /// # Errors
    /// `Deadline` if all attempts fail.
    pub async fn range_with_retries(&mut self, prefix: &str) -> Result<(), Error> {
        for _ in 0..FINAL_READ_ATTEMPTS {
            if self.range(Level::Linearizable.into(), prefix).await.is_some() {
                return Ok(());
            }
            tokio::time::sleep(FAILURE_PAUSE * 4).await;
        }
        Err(Error::Deadline { waiting_for: format!("the keys with prefix {prefix}"), maybe_committed: false })
    }

    /// Sets a key if its current value is `old`, where `None` means that the key does not exist.
    /// Returns whether the key was set.
    pub async fn cas(&mut self, key: &str, old: Option<Text>, new: Text) -> Option<bool> {
        let condition = Condition { key: key.into(), expected: Expected::Value(old.clone()) };
        let put = Op::put(bytes(key), bytes(&new));
        let txn = Txn { compares: vec![compare(&condition)], then_ops: vec![put], ..Txn::default() };
        let client = self.client.clone();
        let action = Action::Cas { key: key.into(), old, new, swapped: None };

        let answer = self.record(action, None, client.txn(txn), |answer, action| {
            if let Action::Cas { swapped, .. } = action {
                *swapped = Some(answer.result.succeeded);
            }
            answer.into()
        });
        answer.await.map(|answer| answer.result.succeeded)
    }

    /// Runs the steps in one transaction if all conditions hold. Each step comes with the operation
    /// that implements it.
    pub async fn txn(&mut self, when: Vec<Condition>, steps: Vec<(Step, Op)>) {
        let compares = when.iter().map(compare).collect();
        let (steps, then_ops): (Vec<Step>, Vec<Op>) = steps.into_iter().unzip();
        let txn = Txn { compares, then_ops, ..Txn::default() };
        let client = self.client.clone();
        let action = Action::Txn { when, steps, applied: None };

        let answer = self.record(action, None, client.txn(txn), |answer, action| {
            if let Action::Txn { steps, applied, .. } = action {
                *applied = Some(answer.result.succeeded);
                if answer.result.succeeded {
                    add_results(steps, &answer.result);
                }
            }
            answer.into()
        });
        answer.await;
    }
}

/// Fills in the results of a transaction's read steps.
fn add_results(steps: &mut [Step], answer: &TxnResult) {
    for (step, result) in steps.iter_mut().zip(&answer.results) {
        if let (Step::Read(_, found), OpResult::Range(range)) = (step, result) {
            *found = Some(range.kvs.first().map(Found::from));
        }
    }
}

/// Returns the comparison that checks a condition.
pub fn compare(condition: &Condition) -> Compare {
    let target = match &condition.expected {
        Expected::Value(Some(value)) => CompareTarget::Value(bytes(value)),
        Expected::Value(None) => CompareTarget::Version(0),
        Expected::ModRevision(revision) => CompareTarget::ModRevision(*revision),
    };
    Compare { keys: KeyRange::key(bytes(&condition.key)), operator: Operator::Equal, target }
}

/// Returns the consistency for a read that only `member` may answer.
pub fn at_member(level: Level, member: NodeId) -> Consistency {
    Consistency { level, route: Route::Member(member) }
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Returns the options used for every call.
pub fn options() -> CallOptions {
    CallOptions { timeout: Some(CALL_TIMEOUT), ..CallOptions::default() }
}
