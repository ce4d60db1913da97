//! Executes one command on a batch: session deduplication first, then permissions, guards and the operation.
//!
//! `answer` builds the pairs that a command returns, and `budget` bounds its work.

mod answer;
pub mod batch;
pub mod budget;
pub mod claims;
mod delete;
pub mod etcd;
pub mod guards;
pub mod import;
pub mod leases;
pub mod txn;
mod users;
pub mod validate;
pub mod value_reads;

use bytes::Bytes;
use quorate_types::{Alarm, KeyRange, KeyValue, LeaseId, LogId, Put, Revision, SessionSeq};

pub(crate) use self::answer::{ANSWER_BYTES_MAX, PAIR_OVERHEAD_BYTES};
use self::{answer::AnswerBudget, batch::ApplyBatch, budget::Budget};
use super::{
    Applied, Command, Corruption, Need, Outcome, Rejection, Rules,
    auth::rules,
    command::{Operation, SetAlarm, is_range},
    core::FoundKey,
    format::{
        block::{Record, RecordId, RecordMeta, RecordReader},
        head::Head,
    },
    leases::op::LeaseOp,
    times::RevisionTime,
};

/// The reason a command's execution was aborted.
pub(crate) enum Abort {
    /// The command is refused. Its changes are rolled back.
    Refused(Rejection),
    /// The state is corrupt.
    Broken(Corruption),
}

impl From<Corruption> for Abort {
    fn from(corruption: Corruption) -> Abort {
        Abort::Broken(corruption)
    }
}

impl From<Rejection> for Abort {
    fn from(refusal: Rejection) -> Abort {
        Abort::Refused(refusal)
    }
}

/// Applies the command in log entry `at`.
pub(crate) fn apply(batch: &mut ApplyBatch, at: LogId, command: &Command) -> Result<Applied, Corruption> {
    let Some(request) = &command.session else { return apply_new(batch, at, command) };

    // This refusal is not stored, so the client can log in and repeat the request. A retry is not judged again:
    // it gets the first answer even if the permission is gone, or its client would take it for a failed write.
    if let Err(refusal) = rules::check_session(&batch.leases, &command.caller, request.id) {
        return Ok(applied(batch, at, Outcome::Refused(refusal)));
    }

    match batch.leases.look_up(request) {
        Ok(Some(stored)) => Ok(stored),
        Ok(None) => apply_and_store(batch, at, command, request),
        Err(Abort::Refused(refusal)) => Ok(applied(batch, at, Outcome::Refused(refusal))),
        Err(Abort::Broken(corruption)) => Err(corruption),
    }
}

/// Applies a command that is not a retry. If it is refused, the batch is unchanged.
fn apply_new(batch: &mut ApplyBatch, at: LogId, command: &Command) -> Result<Applied, Corruption> {
    let savepoint = batch.savepoint();
    let budget = Budget::of(batch.rules, &command.op);
    let answer = AnswerBudget::of(batch.rules, &command.op);
    let mut execution = Execution { batch, changes: 0, budget, answer };

    let outcome = match execution.command(at, command) {
        Ok(outcome) => outcome,
        Err(Abort::Refused(refusal)) => {
            batch.roll_back(savepoint);
            Outcome::Refused(refusal)
        }
        Err(Abort::Broken(corruption)) => return Err(corruption),
    };
    Ok(applied(batch, at, outcome))
}

fn applied(batch: &ApplyBatch, at: LogId, outcome: Outcome) -> Applied {
    let revision = batch.head.revision;
    Applied { log_index: at.index, log_term: at.term, revision, outcome, deduplicated: false }
}

/// Applies a new request from a session and stores its response. If the response does not fit, the command is
/// rolled back and refused. A refusal caused by a limit is not stored, so that the client can retry the
/// request under the same sequence number.
fn apply_and_store(
    batch: &mut ApplyBatch,
    at: LogId,
    command: &Command,
    request: &SessionSeq,
) -> Result<Applied, Corruption> {
    let is_v1 = batch.rules == Rules::V1;
    if is_v1 && let Err(refusal) = batch.leases.check_request_v1(request) {
        return Ok(applied(batch, at, Outcome::Refused(refusal)));
    }

    let savepoint = batch.savepoint();
    let answer = apply_new(batch, at, command)?;
    if matches!(answer.outcome, Outcome::Refused(Rejection::TooMany { .. })) {
        return Ok(answer);
    }

    // The size of the response is known only now. A write whose response is not stored could be applied twice.
    let response = answer.encode();
    if !is_v1
        && let Err(refusal) = batch.leases.check_response(request, &response)
        && !(batch.rules >= Rules::V4 && batch.leases.fits_owners_room(request.id, &response))
    {
        batch.roll_back(savepoint);
        return Ok(applied(batch, at, Outcome::Refused(refusal)));
    }

    // The lease table is copy-on-write. Drop the savepoint's reference first, so that storing the response
    // copies less.
    drop(savepoint);
    store_response(batch, request, response);
    Ok(answer)
}

/// Stores the response in the request's session. If the command closed its own session, this has no effect.
fn store_response(batch: &mut ApplyBatch, request: &SessionSeq, response: Bytes) {
    let SessionSeq { id: session, seq, ack_below } = *request;
    if ack_below > 0 {
        batch.push_lease_op(LeaseOp::Acknowledge { session, below: ack_below.min(seq) });
    }
    batch.push_lease_op(LeaseOp::Respond { session, seq, response });
}

/// A command being executed. All its changes belong to one revision.
pub(crate) struct Execution<'a> {
    pub(crate) batch: &'a mut ApplyBatch,
    /// The number of keys changed so far.
    changes: u32,
    /// The work done so far.
    pub(crate) budget: Budget,
    answer: AnswerBudget,
}

impl Execution<'_> {
    /// Executes the command, and advances the store's revision if any key has changed.
    fn command(&mut self, at: LogId, command: &Command) -> Result<Outcome, Abort> {
        // Check permissions first, so that a failed guard reveals nothing to a caller who lacks them.
        rules::check(self.batch, &command.caller, Need::Run(command)).map_err(Rejection::from)?;
        guards::check(self.batch, &command.guards, &command.caller)?;
        self.check_alarms(&command.op)?;

        let outcome = self.operation(at, command)?;

        if self.changes > 0 {
            self.batch.head.revision += 1;
        }
        Ok(self.answer.finish(outcome))
    }

    fn operation(&mut self, at: LogId, command: &Command) -> Result<Outcome, Abort> {
        match &command.op {
            Operation::Put(put) => self.put(put).map(Outcome::Put),
            Operation::Delete(delete) => self.delete(delete).map(Outcome::Delete),
            Operation::Txn(txn) => self.txn(txn).map(Outcome::Txn),
            Operation::Compact(revision) => self.compact(at, *revision),
            Operation::Marker => Ok(Outcome::Marker),
            Operation::Grant(grant) => self.grant(at, grant, &command.caller),
            Operation::Revoke(lease) => self.revoke(*lease),
            Operation::Expire(expire) => Ok(self.expire(at, expire)),
            Operation::Time { unix_ms } => Ok(self.record_time(*unix_ms)),
            Operation::EtcdTxn(txn) => self.etcd_txn(txn).map(Outcome::Txn),
            Operation::SetAlarm(set) => self.set_alarm(*set),
            Operation::LeaseProgress(progress) => Ok(self.record_progress(at, progress)),
            Operation::Claim(claim) => self.claim(claim),
            Operation::Withdraw(calls) => Ok(self.withdraw(calls)),
            Operation::Import(import) => self.import(import),
            Operation::Auth(update) => self.update_auth(update),
        }
    }

    /// Refuses operations that a raised alarm blocks. Markers, recorded times, the countdown and expiry of
    /// leases, and changes to alarms and users are always allowed: clearing an alarm may need a login.
    fn check_alarms(&self, op: &Operation) -> Result<(), Rejection> {
        let is_exempt = matches!(
            op,
            Operation::Marker
                | Operation::Time { .. }
                | Operation::LeaseProgress(_)
                | Operation::Expire(_)
                | Operation::SetAlarm(_)
                | Operation::Auth(_)
        );
        if !is_exempt && self.batch.leases.is_raised(Alarm::Corrupt) {
            return Err(Rejection::Alarm(Alarm::Corrupt));
        }

        if op.adds_data() && self.batch.leases.is_raised(Alarm::NoSpace) {
            return Err(Rejection::Alarm(Alarm::NoSpace));
        }
        Ok(())
    }

    fn set_alarm(&mut self, set: SetAlarm) -> Result<Outcome, Abort> {
        self.batch.leases.check_alarm(&set)?;
        self.batch.push_lease_op(LeaseOp::SetAlarm(set));
        Ok(Outcome::SetAlarm)
    }

    pub(crate) fn put(&mut self, put: &Put) -> Result<Option<KeyValue>, Abort> {
        self.check_lease(put.lease)?;

        let previous = self.batch.find(&put.key);
        let answer = match &previous {
            Some(found) if put.prev_kv => self.previous_pairs(std::slice::from_ref(found))?.pop(),
            _ => None,
        };

        let RecordId { main, sub } = self.next_id();
        let (create, version) = match &previous {
            Some(found) => (found.meta.create, found.meta.version + 1),
            None => (main, 1),
        };
        let meta =
            RecordMeta { main, sub, create, modified: main, version, lease: put.lease, tombstone: false };
        self.write(Record { meta, key: put.key.clone(), value: put.value.clone() });
        Ok(answer)
    }

    /// Checks that a key can be attached to `lease`. 0 means no lease.
    pub(crate) fn check_lease(&self, lease: LeaseId) -> Result<(), Rejection> {
        if lease == 0 || self.batch.leases.is_live(lease) {
            Ok(())
        } else {
            Err(Rejection::LeaseNotFound(lease))
        }
    }

    pub(crate) fn remove(&mut self, key: Bytes) {
        let meta = RecordMeta::tombstone(self.next_id());
        self.write(Record { meta, key, value: Bytes::new() });
    }

    pub(crate) fn write(&mut self, record: Record) {
        self.drop_claims(&record.key);
        self.batch.push(record);
    }

    /// Iterates over the keys in a range that exist at a revision, charging each to `budget`. Revision 0
    /// means the newest, including this command's earlier changes.
    ///
    /// A range at an old revision also has to skip keys that did not exist then. To account for that work,
    /// the command is charged in advance for every key in the range, including deleted keys that are not yet
    /// compacted.
    pub(crate) fn visit<'a>(
        &'a self,
        budget: &'a Budget,
        keys: &'a KeyRange,
        revision: Revision,
    ) -> Result<impl Iterator<Item = Result<FoundKey, Abort>> + 'a, Rejection> {
        let revision = if revision == 0 { Revision::MAX } else { revision };
        let prepaid = revision < self.batch.head.revision && is_range(keys);
        if prepaid {
            budget.visit(self.batch.count_up_to(keys, budget.allowance.visited as usize + 1))?;
        } else {
            self.charge_just_deleted(budget, keys)?;
        }

        Ok(self.batch.range(keys, revision).map(move |found| -> Result<FoundKey, Abort> {
            if !prepaid {
                budget.visit(1)?;
            }
            Ok(found?)
        }))
    }

    /// Charges for the keys in a range that this command has deleted. They stay in the index until the batch
    /// is committed, so every later range has to skip them.
    fn charge_just_deleted(&self, budget: &Budget, keys: &KeyRange) -> Result<(), Rejection> {
        if self.changes == 0 || !is_range(keys) {
            return Ok(());
        }
        budget.visit(self.batch.count_just_deleted(keys))
    }

    /// Reads a record and charges it to `budget`.
    pub(crate) fn read(
        &self,
        budget: &Budget,
        reader: &mut RecordReader,
        found: &FoundKey,
    ) -> Result<Record, Abort> {
        let record = self.batch.record(reader, found)?;
        budget.read(&record)?;
        Ok(record)
    }

    /// Advances the compact revision. [`super::Compactor`] removes the records later. Compacting to the
    /// current compact revision again is allowed.
    fn compact(&mut self, at: LogId, requested: Revision) -> Result<Outcome, Abort> {
        let head = &mut self.batch.head;
        let current = head.revision;
        let compacted = head.compact_revision;
        if requested > current {
            return Err(Abort::Refused(Rejection::FutureRevision { requested, current }));
        }
        if requested < compacted {
            return Err(Abort::Refused(Rejection::Compacted { requested, compacted }));
        }

        head.compact_revision = requested;
        if requested == compacted {
            self.batch.repeated_compactions.push(at.index);
        }
        Ok(Outcome::Compact)
    }

    fn record_time(&mut self, unix_ms: u64) -> Outcome {
        let Head { revision, compact_revision, .. } = self.batch.head;
        self.batch.times.record(RevisionTime { revision, unix_ms }, compact_revision);
        Outcome::Marker
    }

    pub(crate) fn next_id(&mut self) -> RecordId {
        let id = RecordId { main: self.batch.head.revision + 1, sub: self.changes };
        self.changes += 1;
        id
    }
}
