//! T2: checks whether the operations on each key are linearizable, judging by values alone.
//!
//! This tier does not trust the store's revisions. For each key, it searches for an order of the
//! operations that respects real time and explains every answer. If the answers contain no
//! revisions, it then does the same for each group of keys that transactions use together. If there
//! is such an order, the transactions are strictly serializable. The problem is NP-complete
//! (Gibbons and Korach, 1997), so a search may reach its time or memory limit without a result.

pub mod accumulate;
mod direct;
mod explain;
mod group;
mod lists;
mod machine;
pub mod mutex;
mod op;
mod project;
mod search;
mod set;
mod shrink;
mod state;
mod tighten;
mod visited;
mod window;

use std::{
    collections::HashSet,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use self::{
    op::{ABSENT, Element, Op, Update, Values},
    project::Projection,
    search::{Answer, Limits, search},
    set::Elements,
    shrink::Counterexample,
    state::StateId,
};
use super::{
    history::Nanos,
    index::{Index, Key},
    options::{Job, Model},
    progress::Progress,
    verdict::{Findings, Violation},
};

pub const TIER: &str = "t2";

/// Maximum number of initial values that are tried for a key.
const INITIAL_MAX: usize = 8;

/// Time limit for the remaining searches after the first violation.
const AFTER_VIOLATION: Duration = Duration::from_secs(5);

/// Maximum number of operations that are listed for a violation.
const WITNESS_MAX: usize = 30;

/// Checks the keys whose changes are all in the history, on [`Options::threads`](crate::Options::threads) threads. It skips
/// the `settled` keys.
pub fn check(index: &Index<'_>, settled: &HashSet<&str>, job: &Job, findings: &mut Findings) {
    // Write-once keys need no search, so they are checked even if no time is left.
    let elements = Elements::new(index);
    elements.check(findings);
    findings.tier(TIER).checked = elements.len() as u64;
    if let Some(note) = elements.note() {
        findings.tier(TIER).add_note(note);
    }
    if job.options.model == Some(Model::Set) {
        return;
    }

    let deadline = Instant::now() + job.options.deadline;
    let keys = (0..index.len() as Key).filter(|key| index.is_known(*key) && !elements.has(*key));
    let keys = keys.filter(|key| !settled.contains(index.name(*key)));
    check_groups(index, keys.map(|key| vec![key]).collect(), job, deadline, findings);

    // Groups are checked only if no single key shows a violation, because single-key violations are
    // easier to explain.
    if findings.tier(TIER).violations == 0 {
        check_groups(index, group::groups(index, &elements), job, deadline, findings);
    }
}

/// Checks each group of keys.
fn check_groups(
    index: &Index<'_>,
    groups: Vec<Vec<Key>>,
    job: &Job,
    deadline: Instant,
    findings: &mut Findings,
) {
    let mut projections = project::project(index, groups);

    // Start with the longest histories, so that the threads finish at about the same time.
    projections.sort_by_key(|projection| std::cmp::Reverse(projection.ops.len()));

    findings.tier(TIER).checked += projections.len() as u64;
    job.progress.expect(projections.iter().map(|projection| projection.ops.len() as u64).sum());

    let mut unknown = Vec::new();
    for (keys, answer) in Pool::new(index, job, deadline, projections).run() {
        match answer {
            KeyVerdict::Linearizable => {}
            KeyVerdict::Violated(violation) => findings.violated(violation),
            KeyVerdict::Unknown(why) => unknown.push(format!("{}: {why}", names(index, &keys))),
        }
    }

    report_unfinished(&unknown, findings);
}

/// Makes the verdict unknown if a search did not finish. Each entry names the keys and the reason.
fn report_unfinished(unknown: &[String], findings: &mut Findings) {
    if let Some(first) = unknown.first() {
        let note = format!("{} searches did not finish; the first was for {first}", unknown.len());
        findings.tier(TIER).undecided(note);
    }
}

fn names(index: &Index<'_>, keys: &[Key]) -> String {
    match keys {
        [first, _, ..] => format!("{:?} and {} more", index.name(*first), keys.len() - 1),
        _ => keys.iter().map(|key| format!("{:?}", index.name(*key))).collect(),
    }
}

/// Returns a violation with the first [`WITNESS_MAX`] of the operations, in the order of their indices.
fn violated(anomaly: &'static str, mut why: String, mut operations: Vec<u64>) -> KeyVerdict {
    let mut seen = HashSet::new();
    operations.retain(|index| seen.insert(*index));
    if operations.len() > WITNESS_MAX {
        why += &format!("; only {WITNESS_MAX} of the {} operations involved are listed", operations.len());
        operations.truncate(WITNESS_MAX);
    }
    operations.sort_unstable();
    KeyVerdict::Violated(Violation { tier: TIER, anomaly, level: None, why, operations })
}

/// The result for one group of keys.
pub enum KeyVerdict {
    Linearizable,
    Violated(Violation),
    Unknown(&'static str),
}

/// A pool of threads, each of which checks one projection (the operations on one group of keys) at a time.
struct Pool<'a, 'b> {
    index: &'b Index<'a>,
    /// The memory limit of each search, in bytes.
    bytes_max: u64,
    progress: &'b Progress,
    threads: usize,
    projections: Vec<Mutex<Option<Projection<'a>>>>,
    next: AtomicUsize,
    /// The deadline for all searches. It is brought forward once a violation has been found.
    deadline: Mutex<Instant>,
}

impl<'a, 'b> Pool<'a, 'b> {
    fn new(index: &'b Index<'a>, job: &'b Job, deadline: Instant, projections: Vec<Projection<'a>>) -> Self {
        let threads = job.options.threads.clamp(1, projections.len().max(1));
        let bytes_max = job.options.memory_bytes_max / threads as u64;
        let projections = projections.into_iter().map(|projection| Mutex::new(Some(projection))).collect();
        let (progress, next) = (&job.progress, AtomicUsize::new(0));
        Pool { index, bytes_max, progress, threads, projections, next, deadline: Mutex::new(deadline) }
    }

    fn run(self) -> Vec<(Vec<Key>, KeyVerdict)> {
        let answers = Mutex::new(Vec::new());
        let work = || {
            while let Some(projection) = self.take() {
                let keys = projection.keys.clone();
                let verdict = self.check(projection);
                answers.lock().push((keys, verdict));
            }
        };

        thread::scope(|scope| {
            // The calling thread works too, so it counts as one of the threads.
            for _ in 1..self.threads {
                scope.spawn(work);
            }
            work();
        });

        // The threads finish in any order, but the report must not depend on that.
        let mut answers = answers.into_inner();
        answers.sort_by_key(|(keys, _)| keys.first().copied());
        answers
    }

    fn take(&self) -> Option<Projection<'a>> {
        let at = self.next.fetch_add(1, Ordering::Relaxed);
        self.projections.get(at)?.lock().take()
    }

    fn check(&self, projection: Projection<'a>) -> KeyVerdict {
        let Projection { keys, mut ops, mut values } = projection;
        let progress = self.progress.part(ops.len());
        let deadline = *self.deadline.lock();
        let limits = Limits { deadline, bytes_max: self.bytes_max, progress: Some(&progress) };

        // Tighten first, because it tells the appends that took effect by their elements.
        let initial = self.initial(&ops, &mut values);
        tighten::tighten(&mut ops, &values, &initial);
        let inferred = lists::pin_appends(&mut ops, &mut values);

        // The direct test finds most violations in one pass. Otherwise a valid order from any initial state is enough.
        let mut failed: Nanos = 0;
        if let Some(witness) = direct::violation(&ops, &values, &initial) {
            ops = witness;
            failed = ops.last().map_or(0, |read| read.ret);
        } else {
            for initial in &initial {
                match search(&ops, &mut values, *initial, limits) {
                    Answer::Linearizable => return KeyVerdict::Linearizable,
                    Answer::Unknown(why) => return KeyVerdict::Unknown(why),
                    Answer::Violation(op) => failed = failed.max(ops[op].ret),
                }
            }
        }
        self.hurry();

        let mut counterexample = Counterexample { ops, values: &mut values, initial: &initial, limits };
        counterexample.shrink(failed);
        let mut ops = counterexample.ops;

        // Only the first operations are listed, so those nearest to the failure go first.
        if ops.len() > WITNESS_MAX {
            ops.sort_by_key(|op| op.ret.abs_diff(failed));
        }

        let (anomaly, why) = explain::explain(self.index, &keys, &ops, &values, &inferred);
        let positions = ops.iter().flat_map(|op| [Some(op.at), op.shown_by]).flatten();
        let operations = positions.map(|at| self.index.history.operations[at as usize].index).collect();
        violated(anomaly, why, operations)
    }

    /// Brings the deadline of the other searches forward, because the verdict is certain.
    fn hurry(&self) {
        let mut deadline = self.deadline.lock();
        *deadline = (Instant::now() + AFTER_VIOLATION).min(*deadline);
    }

    /// Returns the possible states at the beginning of the history. There are several only if the store may
    /// have held older data. In that case the history has revisions, so it is checked one key at a time and
    /// each state is a single value.
    fn initial(&self, ops: &[Op<'a>], values: &mut Values<'a>) -> Vec<StateId> {
        let mut initial = vec![values.nothing()];
        if !self.index.has_past() {
            return initial;
        }

        // Only reads that begin before the first write returns can show the initial value. For a list, the
        // initial value is the part before the elements that the history appends.
        let replaces = ops.iter().filter(|op| matches!(op.update, Update::Set(_)));
        let until = replaces.map(|op| op.ret).min().unwrap_or(op::NEVER);
        let mut added: HashSet<Element<'_>> = HashSet::new();
        for op in ops.iter().filter(|op| matches!(op.update, Update::Append(..))) {
            op.update.elements(values, &mut |element| {
                added.insert(element);
            });
        }

        for op in ops.iter().filter(|op| op.call <= until) {
            op.precondition.values(&mut |value| {
                for value in [value, values.without_end(value, &added)] {
                    if initial.len() < INITIAL_MAX && !initial.contains(&value) {
                        initial.push(value);
                    }
                }
            });
        }

        // The key may also have had a value that no operation read.
        initial.push(values.push(ABSENT, "\0"));
        initial
    }
}
