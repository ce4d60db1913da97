//! Stateless validation of requests. It runs before a command enters the log, while a refusal is
//! still cheap. Apply is correct even for commands that were never validated.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use quorate_types::{
    Compare, CompareTarget, Delete, Error, Guard, KeyRange, Limit, Limits, MESSAGE_PARTS_MAX, Op, Put, Range,
    SessionSeq, Txn, error::printable,
};

use super::etcd;
use crate::state::command::{Command, GrantLease, Operation};

/// Validates a command.
///
/// # Errors
/// Returns [`Error::Invalid`] or [`Error::TooLarge`].
pub fn validate_command(command: &Command, limits: &Limits) -> Result<(), Error> {
    if let Some(request) = &command.session {
        validate_session(request)?;
    }
    within(Limit::Guards, limits.guards_max, command.guards.len())?;
    command.guards.iter().try_for_each(|guard| validate_guard(guard, limits))?;
    validate(&command.op, limits)
}

fn validate_session(request: &SessionSeq) -> Result<(), Error> {
    let SessionSeq { id, seq, ack_below } = *request;
    match (id, seq) {
        (0, _) => invalid("session_id is 0: open a session first"),
        (_, 0) => invalid("seq is 0: sequence numbers start at 1"),
        _ if ack_below > seq => {
            invalid(format!("ack_below is {ack_below}: it must be at most seq, which is {seq}"))
        }
        _ => Ok(()),
    }
}

fn validate_guard(guard: &Guard, limits: &Limits) -> Result<(), Error> {
    if guard.fencing_token == 0 {
        return invalid("a guard's fencing_token is 0: send the token that was returned with the lock");
    }
    validate_key(&guard.owner_key, limits)
}

fn validate_grant(grant: &GrantLease, limits: &Limits) -> Result<(), Error> {
    let (min, max) = (limits.lease_ttl_min, limits.lease_ttl_max);
    let ttl = Duration::from_millis(grant.ttl_ms);
    if ttl < min {
        return invalid(format!("ttl is {ttl:?}: it must be at least limits.lease_ttl_min ({min:?})"));
    }
    if ttl > max {
        return invalid(format!("ttl is {ttl:?}: it must be at most limits.lease_ttl_max ({max:?})"));
    }
    Ok(())
}

/// Validates an operation.
///
/// # Errors
/// Returns [`Error::Invalid`] or [`Error::TooLarge`].
fn validate(op: &Operation, limits: &Limits) -> Result<(), Error> {
    match op {
        Operation::Put(put) => self::put(put, limits),
        Operation::Delete(delete) => validate_keys(&delete.keys, limits),
        Operation::Txn(txn) => self::txn(txn, limits),
        Operation::Claim(claim) => self::txn(&claim.txn, limits),
        Operation::Import(import) => import.validate(limits),
        Operation::Auth(update) => update.validate(limits),
        Operation::Compact(0) => invalid("revision 0 cannot be compacted: the first revision is 1"),
        Operation::Revoke(0) => invalid("lease id is 0: ids start at 1"),
        Operation::Grant(grant) => validate_grant(grant, limits),
        Operation::EtcdTxn(txn) => etcd::check_sizes(txn, limits),
        Operation::Compact(_)
        | Operation::Marker
        | Operation::Revoke(_)
        | Operation::Expire(_)
        | Operation::SetAlarm(_)
        | Operation::LeaseProgress(_)
        | Operation::Withdraw(_)
        | Operation::Time { .. } => Ok(()),
    }
}

/// Validates a read.
///
/// # Errors
/// Returns [`Error::Invalid`] or [`Error::TooLarge`].
pub fn validate_range(range: &Range, limits: &Limits) -> Result<(), Error> {
    validate_keys(&range.keys, limits)
}

pub(crate) fn put(put: &Put, limits: &Limits) -> Result<(), Error> {
    validate_key(&put.key, limits)?;
    within(Limit::ValueBytes, limits.value_bytes_max, put.value.len())
}

fn txn(txn: &Txn, limits: &Limits) -> Result<(), Error> {
    let Size { longest, total } = measure(txn, 1, limits)?;
    within(Limit::TxnOps, limits.txn_ops_max, longest)?;
    within(Limit::MessageParts, MESSAGE_PARTS_MAX.saturating_sub(limits.guards_max), total)?;
    validate_txn(txn, limits)?;
    effects_of_txn(txn).map(drop)
}

pub(crate) fn validate_key(key: &Bytes, limits: &Limits) -> Result<(), Error> {
    if key.is_empty() {
        return invalid("key is empty");
    }
    within(Limit::KeyBytes, limits.key_bytes_max, key.len())
}

fn validate_keys(keys: &KeyRange, limits: &Limits) -> Result<(), Error> {
    check_not_empty(keys)?;
    key_sizes(keys, limits)
}

fn check_not_empty(keys: &KeyRange) -> Result<(), Error> {
    if keys.is_empty() { invalid("range is empty: its end must sort after its start") } else { Ok(()) }
}

/// Validates the sizes of a range's bounds. An empty range is allowed.
pub(crate) fn key_sizes(keys: &KeyRange, limits: &Limits) -> Result<(), Error> {
    if let Some(key) = keys.single() {
        return validate_key(key, limits);
    }
    within(Limit::KeyBytes, limits.key_bytes_max, keys.start.len())?;
    // The end is exclusive, so it can be one byte longer than the longest key.
    let end = keys.end.as_ref().map_or(0, |end| end.len());
    if end > limits.key_bytes_max + 1 { within(Limit::KeyBytes, limits.key_bytes_max, end) } else { Ok(()) }
}

/// The number of compares and operations of a transaction. A nested transaction itself counts as one operation.
struct Size {
    /// The length of the longest of the three lists, plus the largest such number among the nested
    /// transactions. This is what etcd limits.
    longest: usize,
    total: usize,
}

fn measure(txn: &Txn, depth: usize, limits: &Limits) -> Result<Size, Error> {
    within(Limit::TxnDepth, limits.txn_depth_max, depth)?;
    let lists = [txn.compares.len(), txn.then_ops.len(), txn.else_ops.len()];
    let own = lists.into_iter().max().unwrap_or(0);
    let mut size = Size { longest: own, total: lists.iter().sum() };
    for op in txn.ops() {
        if let Op::Txn(nested) = op {
            let nested = measure(nested, depth + 1, limits)?;
            size = Size { longest: size.longest.max(own + nested.longest), total: size.total + nested.total };
        }
    }
    Ok(size)
}

fn validate_txn(txn: &Txn, limits: &Limits) -> Result<(), Error> {
    txn.compares.iter().try_for_each(|compare| validate_compare(compare, limits))?;
    txn.ops().try_for_each(|op| validate_op(op, limits))
}

fn validate_compare(compare: &Compare, limits: &Limits) -> Result<(), Error> {
    check_not_empty(&compare.keys)?;
    compare_sizes(compare, limits)
}

/// Validates the sizes in a compare. An empty range is allowed.
pub(crate) fn compare_sizes(compare: &Compare, limits: &Limits) -> Result<(), Error> {
    key_sizes(&compare.keys, limits)?;
    match &compare.target {
        CompareTarget::Value(value) => within(Limit::ValueBytes, limits.value_bytes_max, value.len()),
        _ => Ok(()),
    }
}

fn validate_op(op: &Op, limits: &Limits) -> Result<(), Error> {
    match op {
        Op::Put(put) => self::put(put, limits),
        Op::Delete(delete) => validate_keys(&delete.keys, limits),
        Op::Range(range) if range.revision != 0 => {
            invalid("a range inside a transaction cannot specify a revision: set revision to 0")
        }
        Op::Range(range) => validate_range(range, limits),
        Op::Txn(nested) => validate_txn(nested, limits),
    }
}

/// The keys that a list of operations can change. One revision may put a key only once and must not
/// both put and delete it, because a key has at most one change per revision.
#[derive(Default)]
struct Effects {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl Effects {
    /// Adds the effects of another operation in the same branch. Fails if they conflict.
    fn combine(&mut self, other: Effects) -> Result<(), Error> {
        if let Some(key) = self.puts.intersection(&other.puts).next() {
            return invalid(format!("key {} is put twice in one branch of a transaction", printable(key)));
        }
        let conflict = self.conflict(&other).or_else(|| other.conflict(self));
        if let Some(key) = conflict {
            return invalid(format!(
                "key {} is both put and deleted in one branch of a transaction",
                printable(key)
            ));
        }
        self.merge(other);
        Ok(())
    }

    /// Returns a key that `self` puts and `other` deletes.
    fn conflict<'a>(&'a self, other: &Effects) -> Option<&'a Bytes> {
        let put_in = |range: &KeyRange| self.puts.range(range.start.clone()..).next();
        let puts = other.deletes.iter().filter_map(|range| put_in(range).filter(|key| range.contains(key)));
        puts.min()
    }

    /// Adds the effects of the other branch. The two branches cannot conflict, because only one runs.
    fn merge(&mut self, mut other: Effects) {
        // Not `append`, which would rebuild the whole set for each operation.
        self.puts.extend(other.puts);
        self.deletes.append(&mut other.deletes);
    }
}

fn effects_of_txn(txn: &Txn) -> Result<Effects, Error> {
    let mut all = effects(&txn.then_ops)?;
    all.merge(effects(&txn.else_ops)?);
    Ok(all)
}

fn effects(ops: &[Op]) -> Result<Effects, Error> {
    let mut all = Effects::default();
    for op in ops {
        all.combine(match op {
            Op::Put(Put { key, .. }) => Effects { puts: [key.clone()].into(), ..Effects::default() },
            Op::Delete(Delete { keys, .. }) => Effects { deletes: vec![keys.clone()], ..Effects::default() },
            Op::Range(_) => continue,
            Op::Txn(nested) => effects_of_txn(nested)?,
        })?;
    }
    Ok(all)
}

pub(crate) fn within(what: Limit, limit: usize, actual: usize) -> Result<(), Error> {
    if actual <= limit { Ok(()) } else { Err(Error::too_large(what, limit, actual)) }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(text.into()))
}

#[cfg(test)]
mod tests;
