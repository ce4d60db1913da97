//! Checks the session guarantees: read your writes, monotonic reads, monotonic writes, and writes
//! follow reads (Terry et al., 1994). Also checks that no member serves a session an older state than
//! it has already served.

use std::collections::{BTreeMap, HashMap};

use quorate_types::Level;

use super::{Breach, Judge, WRITE, is_measured, level, promise};
use crate::{
    acked::Known,
    coverage::Guarantee,
    effect::{self, Effect},
    history::Operation,
};

/// The highest revisions that a session has written and read so far.
#[derive(Clone, Copy, Default)]
struct Session<'a> {
    written: Option<Known<'a>>,
    read: Option<Known<'a>>,
}

pub fn check(judge: &mut Judge<'_, '_>) {
    let operations = judge.index.history.operations.iter();
    let mut sessions: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    for operation in operations.filter(|operation| operation.is_ok() && operation.revision() > 0) {
        sessions.entry(operation.session).or_default().push(operation);
    }

    for mut operations in sessions.into_values() {
        operations.sort_by_key(|operation| (operation.call, operation.ret, operation.index));
        check_session(judge, &operations);
    }
}

fn check_session<'a>(judge: &mut Judge<'a, '_>, operations: &[&'a Operation]) {
    let mut session = Session::default();
    for operation in operations {
        // A call can depend only on answers that its session received before it.
        let known = |known: Option<Known<'a>>| known.filter(|(_, by)| by.ret <= operation.call);

        if is_measured(operation) {
            check_min_revision(judge, operation, [known(session.written), known(session.read)]);
            check_read(judge, operation, known(session.written), "read-your-writes");
            check_read(judge, operation, known(session.read), "monotonic-reads");
            session.read = highest(session.read, operation);
        } else if effect::effect(operation) == Effect::Applied {
            check_write(judge, operation, known(session.written), "monotonic-writes");
            check_write(judge, operation, known(session.read), "writes-follow-reads");
            session.written = highest(session.written, operation);
        }
    }
}

fn highest<'a>(known: Option<Known<'a>>, operation: &'a Operation) -> Option<Known<'a>> {
    known.into_iter().chain([(operation.revision(), operation)]).max_by_key(|(revision, _)| *revision)
}

/// Checks that a `session` read returns at least the revision that it asked for. This needs no other row, so it also works
/// if the history does not show where the session learned that revision.
fn check_min_revision<'a>(judge: &mut Judge<'a, '_>, read: &'a Operation, known: [Option<Known<'a>>; 2]) {
    let Some(Level::Session { min_revision }) = read.level else { return };
    let mut missed =
        known.into_iter().flatten().map(|(known, _)| known).filter(|known| *known > read.revision());

    if min_revision == 0 {
        let count = usize::from(missed.next().is_some());
        judge.findings.coverage.lacks(&[Guarantee::SessionReads], count, "read", "min_revision");
        return;
    }

    // `check_read` reports the read with a better witness if its session has seen the revision.
    if read.revision() >= min_revision || missed.any(|known| known <= min_revision) {
        return;
    }

    let (level, guarantee) = (level(read), "read-your-writes");
    let why = format!(
        "the read returned revision {}, although it asked for at least {min_revision}",
        read.revision()
    );
    let anomaly = Some("missed-own-write");
    judge.count(level, guarantee, true);
    judge.breach(
        Breach { level, guarantee, anomaly, operation: read, why, others: vec![], missed: None },
        true,
    );
}

/// Checks that a read returns at least the highest revision that its session has written or read.
fn check_read<'a>(
    judge: &mut Judge<'a, '_>,
    read: &'a Operation,
    known: Option<Known<'a>>,
    guarantee: &'static str,
) {
    let Some((revision, by)) = known else { return };
    if matches!(read.level, Some(Level::Session { min_revision }) if min_revision < revision) {
        // The read requested a lower revision than its session had seen, so an old answer would not be
        // the store's fault. Do not count it.
        return;
    }

    let level = level(read);
    let promised = promise::gives(read, guarantee);
    judge.count(level, guarantee, promised);

    if read.revision() < revision {
        let (anomaly, verb) = match guarantee {
            "monotonic-reads" => ("non-monotonic-read", "read"),
            _ => ("missed-own-write", "written"),
        };
        let why = format!(
            "the read returned revision {}, although its session had already {verb} revision {revision}",
            read.revision()
        );

        let missed = super::staleness::missed(judge, read, read.call);
        let anomaly = Some(anomaly);
        let others = vec![by.index];
        judge.breach(Breach { level, guarantee, anomaly, operation: read, why, others, missed }, promised);
    }
}

/// Checks that a write's revision is higher than any that its session has written or read.
fn check_write<'a>(
    judge: &mut Judge<'a, '_>,
    write: &'a Operation,
    known: Option<Known<'a>>,
    guarantee: &'static str,
) {
    let Some((revision, by)) = known else { return };

    // Writes have no level. A write that precedes an earlier read is counted under the level of that read.
    let (level, anomaly) = match guarantee {
        "monotonic-writes" => (WRITE, "non-monotonic-write"),
        _ => (level(by), "write-before-read"),
    };
    judge.count(level, guarantee, true);

    // A write creates a new revision, so even an equal one is too low.
    if write.revision() <= revision {
        let why = format!(
            "the write created revision {}, although its session had already seen revision {revision}",
            write.revision()
        );
        let anomaly = Some(anomaly);
        let others = vec![by.index];
        judge.breach(Breach { level, guarantee, anomaly, operation: write, why, others, missed: None }, true);
    }
}

/// Checks that a member never returns decreasing revisions to the same session. This must hold at every
/// level, and across restarts of the member.
pub fn check_members(judge: &mut Judge<'_, '_>) {
    let index = judge.index;
    let mut order: Vec<&Operation> = index.history.operations.iter().filter(|one| is_measured(one)).collect();
    order.sort_by_key(|operation| (operation.call, operation.ret, operation.index));

    let mut last: HashMap<(u64, u64), Known<'_>> = HashMap::new();
    let mut last_of_member: HashMap<u64, Known<'_>> = HashMap::new();
    for read in order {
        let Some(node) = read.seen.map(|seen| seen.node).filter(|node| *node > 0) else { continue };

        // A read that overlaps an earlier one may have been served first.
        let known = last.get(&(read.session, node)).copied();
        check_member(judge, read, known.filter(|(_, by)| by.ret <= read.call));

        // Keeping the highest revision means that one step back does not excuse the next.
        let entry = last.entry((read.session, node)).or_insert((read.revision(), read));
        if read.revision() >= entry.0 {
            *entry = (read.revision(), read);
        }

        let (revision, by) = last_of_member.entry(node).or_insert((read.revision(), read));
        if read.revision() >= *revision {
            (*revision, *by) = (read.revision(), read);
        } else if read.level == Some(Level::Eventual) && may_share_session(by, read) {
            judge.findings.coverage.lacks(&[Guarantee::EventualReads], 1, "read", "session");
        }
    }
}

/// Returns whether two consecutive operations seem to be in different sessions only because one names none. Its session
/// is then its process.
fn may_share_session(earlier: &Operation, later: &Operation) -> bool {
    let is_unnamed = |operation: &Operation| operation.session == operation.process;
    earlier.ret <= later.call
        && earlier.session != later.session
        && (is_unnamed(earlier) || is_unnamed(later))
}

fn check_member<'a>(judge: &mut Judge<'a, '_>, read: &'a Operation, known: Option<Known<'a>>) {
    let Some((revision, by)) = known else { return };
    let (level, guarantee) = (level(read), "monotonic-per-member");
    judge.count(level, guarantee, true);

    if read.revision() < revision {
        let why = format!(
            "the read returned revision {}, although the same member had already returned revision {revision} \
             to its session",
            read.revision()
        );

        let others = vec![by.index];
        let missed = None;
        let anomaly = Some("member-went-back");
        judge.breach(Breach { level, guarantee, anomaly, operation: read, why, others, missed }, true);
    }
}
