//! Timeline data: operations, watch messages, and periods in which locks were held.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::Serialize;

use super::{
    column::{Column, Interner},
    comparison::Comparison,
    glossary,
    rows::{self, Row, ends},
    text,
};
use crate::{
    Findings, History,
    history::{Action, Delivery, DeliveryKind, Nanos, Operation, Outcome},
};

/// Number of operations to draw. For a longer history, the timeline shows all operations that
/// findings refer to, and an evenly spaced sample of the others.
const OPERATIONS_MAX: usize = 150_000;
/// Number of messages to draw. Openings and cancellations of watches are always drawn.
const DELIVERIES_MAX: usize = 50_000;
/// Number of lock holds to draw.
const HOLDS_MAX: usize = 20_000;
/// Maximum length of an operation's description, in characters.
const DETAIL_MAX: usize = 300;
/// The shorter limit on descriptions in a long history. Operations that a finding refers to are exempt.
const DETAIL_MAX_LONG: usize = 60;
/// A history with at least this many operations counts as long.
const LONG: usize = 20_000;

/// The data needed to draw the timeline. Times are in microseconds.
#[derive(Debug, Serialize)]
pub struct Timeline {
    /// End of the last operation or event.
    pub end: u64,
    /// Rows of sessions. Short sessions share a row.
    pub rows: Vec<Row>,
    /// The drawn operations, in call order.
    pub operations: Operations,
    pub total: usize,
    /// Id and prefix of each watch.
    pub watches: Vec<(u64, String)>,
    pub deliveries: Deliveries,
    pub deliveries_total: usize,
    /// Periods in which locks were held.
    pub holds: Vec<Hold>,
    /// The observed leaders, each as time, member id and term.
    pub leaders: Vec<(u64, u64, u64)>,
    /// The stale reads among the drawn operations.
    pub stale: Stale,
    /// The steps of the transactions that findings refer to, by index.
    pub steps: BTreeMap<String, Vec<String>>,
}

/// Columns of the drawn operations.
#[derive(Debug, Serialize)]
pub struct Operations {
    index: Column,
    process: Column,
    session: Column,
    row: Column,
    lane: Column,
    class: Column,
    /// 0: answered; 1: not applied; 2: unknown.
    outcome: Column,
    call: Column,
    /// Duration, in microseconds.
    took: Column,
    verb: Column,
    verbs: Interner,
    subject: Column,
    subjects: Interner,
    detail: Vec<String>,
    reason: Column,
    reasons: Interner,
    part: Column,
    parts: Interner,
    /// `max_age` of a bounded read, in microseconds, or `min_revision` of a session read.
    asked: Column,
    node: Column,
    term: Column,
    revision: Column,
    applied: Column,
    role: Column,
    roles: Interner,
    mechanism: Column,
    mechanisms: Interner,
    /// Index of the served level in `glossary::CLASSES`, plus 1; 0 if unknown.
    served: Column,
    /// Staleness bound in microseconds, plus 1; 0 if there is none.
    bound: Column,
    stored: Column,
}

/// Columns of the drawn messages.
#[derive(Debug, Serialize)]
pub struct Deliveries {
    /// Index of the watch.
    watch: Column,
    /// Time of arrival, in microseconds.
    at: Column,
    node: Column,
    /// 0: opened; 1: events; 2: progress; 3: cancelled.
    kind: Column,
    detail: Vec<String>,
}

/// A period in which a client held a lock.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Hold {
    lock: String,
    token: u64,
    process: u64,
    /// Index of the acquisition.
    operation: u64,
    /// Time at which the client received the grant, in microseconds.
    from: u64,
    /// Time at which the client released the lock or could no longer be sure that it held it;
    /// `None` if unknown.
    to: Option<u64>,
}

/// Columns of the stale reads.
#[derive(Debug, Serialize)]
pub struct Stale {
    index: Column,
    /// Staleness, in microseconds.
    stale: Column,
    revisions: Column,
    /// Index of the first write that the read missed, plus 1; 0 if unknown.
    missed: Column,
}

pub fn timeline(history: &History, findings: &Findings, comparison: &Comparison) -> Timeline {
    let named = named(findings, comparison);
    let all = &history.operations;
    let operations = sample(all, &named, findings);
    let (rows, positions) = rows::rows(&operations);

    let deliveries = thinned(&history.deliveries, DELIVERIES_MAX, |delivery: &Delivery| {
        matches!(delivery.kind, DeliveryKind::Opened { .. } | DeliveryKind::Cancelled { .. })
    });
    let watches: BTreeMap<u64, String> =
        history.deliveries.iter().map(|delivery| (delivery.watch, delivery.prefix.to_string())).collect();

    let leaders =
        history.leaders.iter().map(|observed| (micros(observed.at), observed.leader, observed.term));
    Timeline {
        end: micros(end(history)),
        rows,
        operations: columns(&operations, &positions, &named),
        total: all.len(),
        deliveries: deliveries_of(&deliveries, &watches),
        deliveries_total: history.deliveries.len(),
        watches: watches.into_iter().collect(),
        holds: thinned_holds(holds(all)),
        leaders: leaders.collect(),
        stale: stale(findings, &operations),
        steps: steps(&operations, &named),
    }
}

/// Returns the operations that findings refer to, and the stalest reads.
fn named(findings: &Findings, comparison: &Comparison) -> HashSet<u64> {
    let worst =
        findings.guarantees.values().flat_map(BTreeMap::values).filter_map(|counts| counts.worst.as_ref());
    let worst = worst.flat_map(|worst| &worst.operations);
    let violations = findings.violations.iter().flat_map(|violation| &violation.operations);

    let costs = comparison.costs.iter().chain(comparison.followers.iter().map(|(_, cost)| cost));
    let stalest = costs.filter_map(|cost| cost.stale.as_ref()).map(|stale| &stale.worst);
    violations.chain(worst).chain(stalest).copied().collect()
}

/// Returns the operations to draw. The page links to the `named` ones, and from each stale read to the write that it
/// missed, so the sample keeps those.
fn sample<'a>(all: &'a [Operation], named: &HashSet<u64>, findings: &Findings) -> Vec<&'a Operation> {
    let drawn = thinned(all, OPERATIONS_MAX, |operation| named.contains(&operation.index));
    let mut kept: HashSet<u64> = drawn.iter().map(|operation| operation.index).collect();

    let stale = findings.staleness.iter().filter(|stale| kept.contains(&stale.operation));
    let missed = Vec::from_iter(stale.filter_map(|stale| stale.writer));
    kept.extend(missed);
    all.iter().filter(|operation| kept.contains(&operation.index)).collect()
}

fn steps(drawn: &[&Operation], named: &HashSet<u64>) -> BTreeMap<String, Vec<String>> {
    let describe = |txn: &&Operation| {
        let steps = text::steps(&txn.action)?.into_iter().map(|step| text::clip(step, DETAIL_MAX));
        Some((txn.index.to_string(), steps.collect()))
    };
    drawn.iter().filter(|operation| named.contains(&operation.index)).filter_map(describe).collect()
}

/// Returns all items that must be kept, and an evenly spaced sample of the others, so that about
/// `max` remain.
fn thinned<T>(all: &[T], max: usize, keep: impl Fn(&T) -> bool) -> Vec<&T> {
    let step = all.len().div_ceil(max).max(1);
    all.iter().enumerate().filter(|(at, one)| at % step == 0 || keep(one)).map(|(_, one)| one).collect()
}

fn end(history: &History) -> Nanos {
    let operations = history.operations.iter().map(ends);
    let deliveries = history.deliveries.iter().map(|delivery| delivery.at);
    let faults = history.faults.iter().map(|fault| fault.to.unwrap_or(fault.from));
    let leaders = history.leaders.iter().map(|observed| observed.at);
    operations.chain(deliveries).chain(faults).chain(leaders).max().unwrap_or_default()
}

/// Converts nanoseconds to microseconds, rounded down.
pub fn micros(nanos: Nanos) -> u64 {
    nanos / 1_000
}

fn columns(operations: &[&Operation], positions: &[(u64, u64)], named: &HashSet<u64>) -> Operations {
    let each =
        |field: &dyn Fn(&Operation) -> u64| operations.iter().map(|one| field(one)).collect::<Column>();
    let seen = |field: &dyn Fn(&crate::history::Seen) -> u64| {
        each(&|operation| operation.seen.as_ref().map_or(0, field))
    };

    let long = operations.len() >= LONG;
    let detail = |operation: &&Operation| {
        let short = long && !named.contains(&operation.index);
        text::clip(text::detail(operation), if short { DETAIL_MAX_LONG } else { DETAIL_MAX })
    };

    let (verb, verbs) = intern(operations, |one| text::verb(&one.action).to_owned());
    let (subject, subjects) = intern(operations, |one| text::clip(text::subject(&one.action), DETAIL_MAX));
    let (reason, reasons) = intern(operations, reason);
    let (part, parts) = intern(operations, |one| one.part.as_deref().unwrap_or_default().to_owned());
    let (role, roles) = intern(operations, |one| {
        one.seen.and_then(|seen| seen.role).map_or("", |role| role.name()).to_owned()
    });
    let (mechanism, mechanisms) = intern(operations, |one| {
        one.seen.and_then(|seen| seen.mechanism).map_or("", |mechanism| mechanism.name()).to_owned()
    });

    Operations {
        index: each(&|one| one.index),
        process: each(&|one| one.process),
        row: positions.iter().map(|position| position.0).collect(),
        lane: positions.iter().map(|position| position.1).collect(),
        class: each(&|one| glossary::class(one) as u64),
        outcome: each(&|one| match one.outcome {
            Outcome::Ok => 0,
            Outcome::Fail(_) => 1,
            Outcome::Unknown(_) => 2,
        }),
        call: each(&|one| micros(one.call)),
        took: each(&|one| micros(ends(one) - one.call)),
        session: each(&|one| one.session),
        detail: operations.iter().map(detail).collect(),
        asked: each(&asked),
        node: seen(&|seen| seen.node),
        term: seen(&|seen| seen.term),
        revision: seen(&|seen| seen.revision),
        applied: seen(&|seen| seen.applied),
        served: seen(&|seen| seen.served.map_or(0, |level| glossary::class_of(level) as u64 + 1)),
        bound: seen(&|seen| seen.staleness_bound.map_or(0, |bound| micros(bound) + 1)),
        stored: seen(&|seen| u64::from(seen.stored)),
        verb,
        verbs,
        subject,
        subjects,
        reason,
        reasons,
        part,
        parts,
        role,
        roles,
        mechanism,
        mechanisms,
    }
}

fn intern(operations: &[&Operation], text: impl Fn(&Operation) -> String) -> (Column, Interner) {
    let mut texts = Interner::default();
    let column = operations.iter().map(|operation| texts.index(&text(operation))).collect();
    (column, texts)
}

fn reason(operation: &Operation) -> String {
    match &operation.outcome {
        Outcome::Ok => String::new(),
        Outcome::Fail(why) | Outcome::Unknown(why) => text::clip(why.to_string(), DETAIL_MAX),
    }
}

fn asked(operation: &Operation) -> u64 {
    use quorate_types::Level;
    match operation.level {
        Some(Level::Bounded { max_age }) => u64::try_from(max_age.as_micros()).unwrap_or(u64::MAX),
        Some(Level::Session { min_revision }) => min_revision,
        _ => 0,
    }
}

fn deliveries_of(deliveries: &[&Delivery], watches: &BTreeMap<u64, String>) -> Deliveries {
    let positions: HashMap<u64, u64> = watches.keys().copied().zip(0..).collect();
    let max = if deliveries.len() >= LONG { DETAIL_MAX_LONG } else { DETAIL_MAX };
    let kind = |delivery: &&Delivery| match delivery.kind {
        DeliveryKind::Opened { .. } => 0,
        DeliveryKind::Events(_) => 1,
        DeliveryKind::Progress { .. } => 2,
        DeliveryKind::Cancelled { .. } => 3,
    };

    Deliveries {
        watch: deliveries.iter().map(|delivery| positions[&delivery.watch]).collect(),
        at: deliveries.iter().map(|delivery| micros(delivery.at)).collect(),
        node: deliveries.iter().map(|delivery| delivery.node).collect(),
        kind: deliveries.iter().map(kind).collect(),
        detail: deliveries.iter().map(|delivery| text::clip(text::delivery(&delivery.kind), max)).collect(),
    }
}

/// Returns the periods in which locks were held. Each starts with the answer to an acquisition, is
/// extended by renewals, and ends when the release is called.
fn holds(operations: &[Operation]) -> Vec<Hold> {
    let mut holds: Vec<Hold> = Vec::new();
    let mut positions: HashMap<(&str, u64), usize> = HashMap::new();
    for operation in operations {
        match &operation.action {
            Action::Acquire { lock, token: Some(token), sure_until } if operation.is_ok() => {
                positions.insert((lock, *token), holds.len());
                holds.push(Hold {
                    lock: lock.to_string(),
                    token: *token,
                    process: operation.process,
                    operation: operation.index,
                    from: micros(operation.ret),
                    to: sure_until.map(micros),
                });
            }
            Action::Renew { lock, token, sure_until } if operation.is_ok() => {
                if let Some(hold) = positions.get(&(&**lock, *token)).map(|at| &mut holds[*at]) {
                    hold.to = hold.to.max(sure_until.map(micros));
                }
            }
            Action::Release { lock, token } => {
                if let Some(hold) = positions.get(&(&**lock, *token)).map(|at| &mut holds[*at]) {
                    let released = micros(operation.call);
                    hold.to = Some(hold.to.map_or(released, |sure| sure.min(released)).max(hold.from));
                }
            }
            _ => {}
        }
    }

    // The page puts a hold in a second lane if it begins before the previous one ends.
    holds.sort_by_key(|hold| hold.from);
    holds
}

fn thinned_holds(holds: Vec<Hold>) -> Vec<Hold> {
    let step = holds.len().div_ceil(HOLDS_MAX).max(1);
    holds.into_iter().step_by(step).collect()
}

fn stale(findings: &Findings, drawn: &[&Operation]) -> Stale {
    let drawn: HashSet<u64> = drawn.iter().map(|operation| operation.index).collect();
    let is_stale = |stale: &&crate::verdict::Staleness| {
        (stale.stale > 0 || stale.revisions > 0) && drawn.contains(&stale.operation)
    };
    let stale = || findings.staleness.iter().filter(is_stale);

    Stale {
        index: stale().map(|stale| stale.operation).collect(),
        stale: stale().map(|stale| micros(stale.stale)).collect(),
        revisions: stale().map(|stale| stale.revisions).collect(),
        missed: stale().map(|stale| stale.writer.map_or(0, |writer| writer.saturating_add(1))).collect(),
    }
}
