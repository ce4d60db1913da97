//! Counts the chances of the guarantees of reads and writes. Watches, leases and locks count theirs while they are
//! checked.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
};

use quorate_types::Level;

use super::{Coverage, Guarantee};
use crate::{
    Findings, Standard, append,
    effect::{self, Effect},
    history::{Action, FINAL_READS, Fault, FaultKind, History, Nanos, Operation, nanos},
    linear, witness,
};

/// Counts the chances, once the tiers have run. O(n log n).
pub fn count(history: &History, findings: &mut Findings) {
    let has_checked = |tier: &&str| findings.tiers.get(tier).is_some_and(|tier| tier.checked > 0);
    if ![witness::TIER, linear::TIER, append::TIER].iter().any(has_checked) {
        return;
    }
    count_by_revision(history, findings);

    // Under a weaker standard, a transaction or a read of a set may be stale. It then tests neither recency nor the
    // survival of a write.
    let isolation = &findings.isolation;
    let standard = isolation.standard();
    let may_be_stale = |read: &Operation| {
        isolation.is_on_lax_set(read) || (isolation.is_relaxed() && matches!(read.action, Action::Txn { .. }))
    };

    let writes = Writes::new(history);
    let coverage = &mut findings.coverage;
    let losses: Vec<&Fault> =
        history.faults.iter().filter(|fault| fault.landed && fault.name() == "lost-answer").collect();
    for operation in &history.operations {
        if !may_be_stale(operation) {
            count_read(operation, &writes, coverage);
        }
        count_transaction(operation, standard, &writes, coverage);
        count_write(operation, &writes, coverage);
        count_lost_answer(operation, &losses, coverage);
    }
    count_repeated_reads(
        history.operations.iter().filter(|one| !isolation.is_on_lax_set(one)),
        &writes,
        coverage,
    );

    let is_current = |read: &&Operation| !may_be_stale(read) || read.part.as_deref() == Some(FINAL_READS);
    let reads = Reads::new(history.operations.iter().filter(is_current));
    let threats =
        [(Guarantee::Crashes, is_crash as fn(&Fault) -> bool), (Guarantee::Durability, is_power_cut)];
    for (guarantee, is_threat) in threats {
        let faults = history.faults.iter().filter(|fault| fault.landed && is_threat(fault));
        let times: Vec<Nanos> = faults.map(|fault| fault.from).collect();
        coverage.add(guarantee, survivors(&writes, &reads, &times));
    }
}

/// The acknowledged writes of each key, in the order of their answers.
struct Writes<'a>(BTreeMap<&'a str, Vec<&'a Operation>>);

impl<'a> Writes<'a> {
    fn new(history: &'a History) -> Writes<'a> {
        let mut by_key: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for write in history.operations.iter().filter(|write| effect::effect(write) == Effect::Applied) {
            effect::changes(&write.action, |key, _| by_key.entry(key).or_default().push(write));
        }
        for writes in by_key.values_mut() {
            writes.sort_by_key(|write| write.ret);
        }
        Writes(by_key)
    }

    fn of(&self, key: &str) -> &[&'a Operation] {
        self.0.get(key).map_or(&[][..], Vec::as_slice)
    }

    fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&&'a str, &Vec<&'a Operation>)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.0.range::<str, _>(from).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns whether the writes of any key that the operation uses pass the test.
    fn any(&self, operation: &Operation, test: impl Fn(&[&'a Operation]) -> bool) -> bool {
        if let Action::Range { prefix, .. } = &operation.action {
            return self.with_prefix(prefix).any(|(_, writes)| test(writes));
        }
        let mut passes = false;
        effect::keys(&operation.action, |key| passes = passes || test(self.of(key)));
        passes
    }

    /// Returns whether another client made the latest acknowledged write to one of the operation's keys.
    fn follows_another_client(&self, operation: &Operation) -> bool {
        self.any(operation, |writes| {
            last_before(writes, operation.call).is_some_and(|write| write.session != operation.session)
        })
    }
}

/// Returns the last of the writes that were acknowledged before `time`.
fn last_before<'a>(writes: &[&'a Operation], time: Nanos) -> Option<&'a Operation> {
    writes[..writes.partition_point(|write| write.ret < time)].last().copied()
}

/// Takes over the counts of the guarantees that the tier `levels` tests only when they could fail.
fn count_by_revision(history: &History, findings: &mut Findings) {
    for (guarantee, level, tested) in [
        (Guarantee::SessionReads, "session", "read-your-writes"),
        (Guarantee::EventualReads, "eventual", "monotonic-per-member"),
    ] {
        if history.operations.iter().any(|read| read.level.is_some_and(|asked| asked.name() == level)) {
            let counts = findings.guarantees.get(level).and_then(|counts| counts.get(tested));
            let count = counts.map_or(0, |counts| counts.checked);
            findings.coverage.add(guarantee, count);
        }
    }
}

fn reads(operation: &Operation) -> bool {
    match &operation.action {
        Action::Read { .. } | Action::Range { .. } => true,
        Action::Txn { .. } => !effect::mutates(&operation.action),
        _ => false,
    }
}

fn is_strict(operation: &Operation) -> bool {
    operation.level.is_none_or(Level::is_linearizable)
}

fn count_read(read: &Operation, writes: &Writes<'_>, coverage: &mut Coverage) {
    if !reads(read) {
        return;
    }

    // A read can fail only if there is a write that its level obliges it to see. The other levels are counted by
    // `count_by_revision`.
    let (guarantee, is_chance) = match read.level {
        _ if is_strict(read) => (Guarantee::Linearizability, writes.follows_another_client(read)),
        Some(Level::Lease | Level::LeaseOrIndex) => {
            (Guarantee::LeaseReads, writes.follows_another_client(read))
        }
        Some(Level::Bounded { max_age }) => {
            let bound = read.call.saturating_sub(nanos(max_age));
            (Guarantee::BoundedReads, writes.any(read, |writes| last_before(writes, bound).is_some()))
        }
        _ => return,
    };
    coverage.add(guarantee, u64::from(read.is_ok() && is_chance));
}

fn count_transaction(txn: &Operation, standard: Standard, writes: &Writes<'_>, coverage: &mut Coverage) {
    if matches!(&txn.action, Action::Txn { steps, .. } if steps.len() > 1) {
        let guarantee = Guarantee::of_transactions(standard);
        coverage.add(guarantee, u64::from(txn.is_ok() && writes.follows_another_client(txn)));
    }
}

fn count_write(write: &Operation, writes: &Writes<'_>, coverage: &mut Coverage) {
    let is_conditional = match &write.action {
        Action::Cas { .. } => true,
        Action::Txn { when, .. } => !when.is_empty(),
        _ => false,
    };

    // A condition is tested only if another client changed the key: before a refusal, or during the call.
    if is_conditional && effect::mutates(&write.action) {
        let was_refused = effect::effect(write) == Effect::None;
        let has_met = (was_refused && writes.follows_another_client(write))
            || writes.any(write, |writes| has_rival(write, writes));
        coverage.add(Guarantee::Conditions, u64::from(write.is_ok() && has_met));
    }
}

/// `losses` are the faults that lose answers. A client that retries and reports no header hides which ones it has lost.
fn count_lost_answer(write: &Operation, losses: &[&Fault], coverage: &mut Coverage) {
    if !effect::mutates(&write.action) {
        return;
    }
    let is_during = |fault: &&Fault| fault.from <= write.call && fault.to.is_none_or(|to| write.call < to);
    let was_repeated =
        write.seen.map_or_else(|| write.is_ok() && losses.iter().any(is_during), |seen| seen.stored);
    coverage.add(Guarantee::AtMostOnce, u64::from(write.is_unknown() || was_repeated));
}

/// Returns whether another client's write was acknowledged while this one was running.
fn has_rival(write: &Operation, writes: &[&Operation]) -> bool {
    let later = &writes[writes.partition_point(|other| other.ret < write.call)..];
    later.iter().take_while(|other| other.ret <= write.ret).any(|other| other.session != write.session)
}

/// Counts the reads that a cache would answer wrongly, even if it forgets each key that its client writes.
fn count_repeated_reads<'a>(
    operations: impl Iterator<Item = &'a Operation>,
    writes: &Writes<'_>,
    coverage: &mut Coverage,
) {
    let mut cached: HashMap<(u64, &str), Nanos> = HashMap::new();
    for operation in operations {
        effect::changes(&operation.action, |key, _| {
            cached.remove(&(operation.session, &**key));
        });

        if let Action::Read { key, .. } = &operation.action
            && operation.is_ok()
            && is_strict(operation)
        {
            let since = cached.insert((operation.session, &**key), operation.ret);
            let change = last_before(writes.of(key), operation.call);
            let is_outdated = since.zip(change).is_some_and(|(since, change)| change.call > since);
            coverage.add(Guarantee::Freshness, u64::from(is_outdated));
        }
    }
}

/// A torture run records the death of the user's client as a kill too.
fn is_crash(fault: &Fault) -> bool {
    let is_kill = matches!(fault.kind, FaultKind::Kill | FaultKind::KillAll);
    (is_kill && !fault.what.starts_with("client")) || is_power_cut(fault)
}

fn is_power_cut(fault: &Fault) -> bool {
    fault.name() == "power-cut"
}

/// When the linearizable reads of each key and of each prefix began, in ascending order.
#[derive(Default)]
struct Reads<'a> {
    of_key: HashMap<&'a str, Vec<Nanos>>,
    of_prefix: HashMap<&'a str, Vec<Nanos>>,
}

impl<'a> Reads<'a> {
    fn new(operations: impl Iterator<Item = &'a Operation>) -> Reads<'a> {
        let mut reads = Reads::default();
        for read in operations.filter(|read| effect::is_read(read) && is_strict(read)) {
            if let Action::Range { prefix, .. } = &read.action {
                reads.of_prefix.entry(prefix).or_default().push(read.call);
            } else {
                effect::keys(&read.action, |key| reads.of_key.entry(key).or_default().push(read.call));
            }
        }

        for calls in reads.of_key.values_mut().chain(reads.of_prefix.values_mut()) {
            calls.sort_unstable();
        }
        reads
    }

    /// Returns when the first read that covers `key` began after `time`.
    fn first_after(&self, key: &str, time: Nanos) -> Option<Nanos> {
        let ranges = (0..=key.len()).filter_map(|end| self.of_prefix.get(key.get(..end)?));
        let first = |calls: &Vec<Nanos>| calls.get(calls.partition_point(|call| *call <= time)).copied();
        ranges.chain(self.of_key.get(key)).filter_map(first).min()
    }
}

/// Counts the writes that were the last of their key at one of the `times`, and were read before the next write.
fn survivors(writes: &Writes<'_>, reads: &Reads<'_>, times: &[Nanos]) -> u64 {
    let mut count = 0;
    for (key, writes) in &writes.0 {
        let survivor = |time: &Nanos| {
            let (earlier, later) = writes.split_at(writes.partition_point(|write| write.ret < *time));
            let (write, read) = (earlier.last()?, reads.first_after(key, *time)?);
            later.first().is_none_or(|next| read < next.call).then_some(write.index)
        };

        let mut indices: Vec<u64> = times.iter().filter_map(survivor).collect();
        indices.dedup();
        count += indices.len() as u64;
    }
    count
}
