//! Tests that the checker names each known anomaly and reports the operations that prove it.

use std::ops::Range;

use quorate_check::{
    Findings, History, Options, Verdict, check,
    history::{
        About, Action, Delivery, DeliveryKind, Event, Fault, FaultKind, FinalState, Found, Operation,
        Outcome, Seen, Text,
    },
};
use quorate_types::{Level, Mechanism};

/// Builds a history, one operation after another. Times are in milliseconds.
struct Script {
    history: History,
}

impl Script {
    /// Starts a history that contains every change to the store.
    fn new() -> Self {
        let about = About { quorate_history: 1, complete: true, ..About::default() };
        Script { history: History { about, ..History::default() } }
    }

    /// Adds a successful operation. The process id doubles as the session id.
    fn ok(mut self, process: u64, ms: Range<u64>, action: Action) -> Self {
        self.push(process, ms, action, Outcome::Ok);
        self
    }

    fn unknown(mut self, process: u64, ms: Range<u64>, action: Action) -> Self {
        self.push(process, ms, action, Outcome::Unknown("time-out".into()));
        self
    }

    fn failed(mut self, process: u64, ms: Range<u64>, action: Action) -> Self {
        self.push(process, ms, action, Outcome::Fail("no_leader".into()));
        self
    }

    fn push(&mut self, process: u64, ms: Range<u64>, action: Action, outcome: Outcome) {
        let index = self.history.operations.len() as u64;
        self.history.operations.push(Operation {
            index,
            process,
            session: process,
            part: None,
            call: ms.start * 1_000_000,
            ret: ms.end * 1_000_000,
            action,
            outcome,
            level: None,
            seen: None,
        });
    }

    /// Records that member 1 answered the last operation at `revision`.
    fn at(self, revision: u64) -> Self {
        self.seen(Seen { node: 1, term: 1, revision, ..Seen::default() })
    }

    fn seen(mut self, seen: Seen) -> Self {
        if let Some(operation) = self.history.operations.last_mut() {
            operation.seen = Some(seen);
        }
        self
    }

    /// Sets the level of the last operation.
    fn level(mut self, level: Level) -> Self {
        if let Some(operation) = self.history.operations.last_mut() {
            operation.level = Some(level);
        }
        self
    }

    fn check(&self) -> Findings {
        check(&self.history, &Options { threads: 1, ..Options::default() })
    }

    /// Returns the tier, name, level and operations of each violation.
    fn found(&self) -> Vec<(&'static str, &'static str, Option<&'static str>, Vec<u64>)> {
        let findings = self.check();
        let violations = findings.violations.into_iter();
        let found = violations.map(|one| (one.tier, one.anomaly, one.level, one.operations));
        found.collect()
    }

    #[track_caller]
    fn has(&self, tier: &str, anomaly: &str, operations: &[u64]) {
        let found = self.found();
        let mut these = found.iter().filter(|one| one.0 == tier && one.1 == anomaly);
        let same = |own: &[u64]| {
            let mut own = own.to_vec();
            own.sort_unstable();
            own == operations
        };
        assert!(these.any(|one| same(&one.3)), "no {tier} {anomaly} for {operations:?} in {found:?}");
    }

    #[track_caller]
    fn holds(&self) {
        let findings = self.check();
        assert_eq!(findings.verdict(), Verdict::Ok, "{:?}", findings.violations);
    }
}

fn write(key: &str, value: &str) -> Action {
    Action::Write { key: key.into(), value: value.into() }
}

fn delete(key: &str, existed: bool) -> Action {
    Action::Delete { key: key.into(), existed: Some(existed) }
}

fn cas(key: &str, old: &str, new: &str) -> Action {
    Action::Cas { key: key.into(), old: Some(old.into()), new: new.into(), swapped: Some(true) }
}

/// Creates a read that found `value`. `mod_revision` is 0 if the response does not include it.
fn read(key: &str, value: &str, mod_revision: u64) -> Action {
    let found = Found { value: value.into(), mod_revision, ..Found::default() };
    Action::Read { key: key.into(), found: Some(Some(found)) }
}

fn read_nothing(key: &str) -> Action {
    Action::Read { key: key.into(), found: Some(None) }
}

fn range(prefix: &str, keys: &[(&str, &str)]) -> Action {
    let found = |(key, value): &(&str, &str)| -> (Text, Found) {
        ((*key).into(), Found { value: (*value).into(), ..Found::default() })
    };
    Action::Range { prefix: prefix.into(), found: Some(keys.iter().map(found).collect()) }
}

#[test]
fn a_stale_read_is_detected_from_values() {
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .ok(1, 2..3, write("x", "b"))
        .ok(2, 4..5, read("x", "b", 0))
        .ok(2, 6..7, read("x", "a", 0))
        .ok(2, 8..9, read("x", "b", 0));
    script.has("t2", "stale-read", &[0, 1, 3]);
    let findings = script.check();
    let why = &findings.witness().expect("a violation").why;
    assert_eq!(
        why,
        "\"a\" was read by an operation called 3.000 ms after the write of \"b\" to \"x\" was acknowledged"
    );
}

#[test]
fn a_stale_read_is_detected_from_revisions() {
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .at(2)
        .ok(1, 2..3, write("x", "b"))
        .at(3)
        .ok(2, 6..7, read("x", "a", 2))
        .at(2)
        .level(Level::Linearizable);
    script.has("t1", "stale-read", &[1, 2]);
    script.has("levels", "stale-read", &[1, 2]);
    let findings = script.check();
    let levels =
        findings.violations.iter().find(|violation| violation.tier == "levels").expect("a violation");
    assert_eq!(
        levels.why,
        "the write of \"b\" to \"x\" (revision 3) was acknowledged 3.000 ms before the read was called, but the \
         read returned \"a\" as of revision 2"
    );
    assert_eq!(findings.staleness.len(), 1);
    assert_eq!((findings.staleness[0].stale, findings.staleness[0].revisions), (3_000_000, 1));
}

#[test]
fn the_witness_of_a_long_history_is_small() {
    let mut script = Script::new();
    for at in 0..200 {
        let value = format!("v{at}");
        script = script.ok(1, at * 4..at * 4 + 1, write("x", &value));
        script = script.ok(2, at * 4 + 2..at * 4 + 3, read("x", &value, 0));
    }
    let script = script.ok(3, 900..901, read("x", "v150", 0)).ok(3, 902..903, read("x", "v199", 0));
    let findings = script.check();
    let witness = findings.witness().expect("a violation");
    assert_eq!(witness.anomaly, "stale-read");
    assert_eq!(witness.operations.len(), 3, "{witness:?}");
}

#[test]
fn a_lost_update_is_detected() {
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .ok(1, 2..5, cas("x", "a", "b"))
        .ok(2, 2..5, cas("x", "a", "c"))
        .ok(3, 6..7, read("x", "c", 0));
    script.has("t2", "lost-update", &[0, 1, 2]);
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .at(2)
        .ok(1, 2..5, cas("x", "a", "b"))
        .at(3)
        .ok(2, 2..5, cas("x", "a", "c"))
        .at(4);
    script.has("t1", "lost-update", &[1, 2]);
}

#[test]
fn dirty_phantom_and_future_reads_are_detected() {
    let script = Script::new().failed(1, 0..1, write("x", "a")).ok(2, 2..3, read("x", "a", 0));
    script.has("t0", "aborted-read", &[0, 1]);
    let script = Script::new().ok(1, 0..1, write("x", "a")).ok(2, 2..3, read("x", "z", 0));
    script.has("t0", "phantom-read", &[1]);
    let script = Script::new().ok(1, 4..5, write("x", "a")).ok(2, 2..3, read("x", "a", 0));
    script.has("t0", "future-read", &[0, 1]);
    script.has("t2", "future-read", &[0, 1]);
}

#[test]
fn an_unknown_write_may_take_effect_but_cannot_be_undone() {
    let start = || Script::new().ok(1, 0..1, write("x", "a")).unknown(2, 2..3, write("x", "b"));
    start().ok(1, 4..5, read("x", "a", 0)).ok(1, 6..7, read("x", "b", 0)).holds();
    start().ok(1, 4..5, read("x", "a", 0)).ok(1, 6..7, read("x", "a", 0)).holds();
    let script = start().ok(1, 4..5, read("x", "b", 0)).ok(1, 6..7, read("x", "a", 0));
    script.has("t2", "stale-read", &[0, 1, 2, 3]);
}

#[test]
fn a_deleted_value_that_reappears_is_detected() {
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .ok(1, 2..3, delete("x", true))
        .ok(1, 4..5, write("x", "b"))
        .ok(1, 6..7, delete("x", true))
        .ok(2, 8..9, read("x", "a", 0));
    script.has("t2", "stale-read", &[0, 1, 4]);
}

#[test]
fn two_writes_with_the_same_revision_are_detected() {
    let script = Script::new().ok(1, 0..1, write("x", "a")).at(2).ok(2, 0..1, write("y", "b")).at(2);
    script.has("t1", "duplicate-revision", &[0, 1]);
}

#[test]
fn a_write_applied_twice_is_detected() {
    let script = Script::new()
        .ok(1, 0..1, write("x", "a"))
        .at(2)
        .ok(1, 2..3, write("x", "b"))
        .at(3)
        .ok(2, 4..5, read("x", "a", 4))
        .at(4);
    script.has("t1", "applied-twice", &[0, 2]);
}

#[test]
fn an_acknowledged_write_that_no_read_finds_is_reported_as_lost() {
    let script = Script::new()
        .ok(1, 0..1, write("s/1", "a"))
        .ok(1, 2..3, write("s/2", "b"))
        .ok(2, 4..5, range("s/", &[("s/2", "b")]))
        .ok(2, 6..7, range("s/", &[("s/2", "b")]));
    script.has("t2", "lost-write", &[0, 2]);
    let back = script.ok(2, 8..9, range("s/", &[("s/1", "a"), ("s/2", "b")]));
    back.has("t2", "stale-read", &[0, 2]);
}

#[test]
fn a_range_that_mixes_two_revisions_is_detected() {
    let script = Script::new()
        .ok(1, 0..1, write("s/1", "a"))
        .at(2)
        .ok(1, 2..3, write("s/2", "b"))
        .at(3)
        .ok(2, 2..5, range("s/", &[("s/2", "b")]))
        .at(3)
        .level(Level::Eventual);
    script.has("t1", "inconsistent-read", &[0, 2]);
    let findings = script.check();
    assert_eq!(findings.guarantees["eventual"]["consistent-prefix"].violations, 1);
}

/// Creates two writes, followed by two reads in one session.
fn session(level: Level, revisions: [u64; 2]) -> Script {
    let mut script = Script::new().ok(1, 0..1, write("x", "a")).at(2).ok(1, 2..3, write("x", "b")).at(3);
    for (at, revision) in (0..).zip(revisions) {
        let value = if revision == 2 { "a" } else { "b" };
        script = script.ok(2, 10 + 2 * at..11 + 2 * at, read("x", value, revision)).level(level);
        script = script.seen(Seen { node: 1 + at, term: 1, revision, ..Seen::default() });
    }
    script
}

#[test]
fn non_monotonic_reads_in_a_session_are_detected() {
    let script = session(Level::Session { min_revision: 3 }, [3, 2]);
    script.has("levels", "non-monotonic-read", &[2, 3]);
    // The eventual level does not promise monotonic reads, so the anomaly is counted but does not affect the
    // verdict.
    let script = session(Level::Eventual, [3, 2]);
    script.holds();
    let counts = &script.check().guarantees["eventual"]["monotonic-reads"];
    assert_eq!((counts.promised, counts.checked, counts.violations), (false, 1, 1));
}

#[test]
fn weak_levels_allow_stale_reads() {
    session(Level::Eventual, [2, 3]).holds();
    session(Level::LeaderLocal, [2, 2]).holds();
    let counts = &session(Level::Eventual, [2, 3]).check().guarantees["eventual"]["linearizable"];
    assert_eq!((counts.promised, counts.checked, counts.violations), (false, 2, 1));
    let worst = counts.worst.as_ref().expect("a worst case");
    assert_eq!((worst.stale_ms, worst.stale_revisions), (7, 1));
}

#[test]
fn bounded_reads_may_be_as_old_as_requested() {
    let bounded = |millis| Level::Bounded { max_age: std::time::Duration::from_millis(millis) };
    session(bounded(8), [2, 3]).holds();
    session(bounded(6), [2, 3]).has("levels", "stale-beyond-bound", &[1, 2]);
}

/// Two reads at `level`, of which the first is 7 ms stale, and one `bounded` read that allows 1 ms.
fn beside_a_bounded_read(level: Level) -> Script {
    let mut script = session(level, [2, 3]);
    let mut bounded = script.history.operations.last().expect("a read").clone();
    bounded.index += 1;
    (bounded.process, bounded.session) = (99, 99);
    bounded.level = Some(Level::Bounded { max_age: std::time::Duration::from_millis(1) });
    script.history.operations.push(bounded);
    script
}

#[test]
fn a_level_guarantees_what_its_definition_implies() {
    for level in [Level::Linearizable, Level::Log, Level::Lease, Level::LeaseOrIndex] {
        let findings = beside_a_bounded_read(level).check();
        let counts = &findings.guarantees[level.name()]["bounded"];
        assert_eq!((counts.promised, counts.violations), (true, 1), "{level}");
        // The read is reported once, as stale.
        assert!(findings.violations.iter().all(|violation| violation.anomaly != "stale-beyond-bound"));
    }
    for level in [Level::Session { min_revision: 0 }, Level::LeaderLocal, Level::Eventual] {
        assert!(
            !beside_a_bounded_read(level).check().guarantees[level.name()]["bounded"].promised,
            "{level}"
        );
    }
}

#[test]
fn a_stale_lease_read_is_excused_while_a_clock_exceeds_its_bound() {
    let script = session(Level::Lease, [2, 3]);
    script.has("levels", "stale-read", &[1, 2]);
    let mut script = session(Level::Lease, [2, 3]);
    script.history.faults.push(Fault {
        kind: FaultKind::Clock,
        what: "n1 at twice the rate".into(),
        nodes: vec![1],
        from: 0,
        to: Some(5_000_000),
        landed: true,
        breaks: Some("clock rates differ by less than 5 %".into()),
    });
    script.holds();
    let counts = &script.check().guarantees["lease"]["linearizable"];
    assert_eq!((counts.promised, counts.violations, counts.excused), (true, 1, 1));
    assert_eq!(counts.assumption.as_deref(), Some("clock rates differ by less than 5 %"));
    // A read index does not rely on clocks, so the fault does not excuse a stale read that used one.
    for operation in &mut script.history.operations {
        if let Some(seen) = &mut operation.seen {
            seen.mechanism = Some(Mechanism::ReadIndex);
        }
    }
    script.has("levels", "stale-read", &[1, 2]);
}

#[test]
fn members_with_different_final_states_are_detected() {
    let mut script = Script::new().ok(1, 0..1, write("x", "a")).at(2);
    for (node, hash) in [(1, "aa"), (2, "bb")] {
        script.history.finals.push(FinalState { node, revision: 2, hash: hash.into() });
    }
    script.has("t0", "diverged", &[]);
}

#[test]
fn values_older_than_the_history_are_not_phantoms() {
    let script = |complete| {
        let mut script = Script::new()
            .ok(1, 0..1, read("x", "old", 5))
            .at(9)
            .ok(1, 2..3, cas("x", "old", "new"))
            .at(10)
            .ok(1, 4..5, read("y", "foreign", 11))
            .at(12);
        script.history.about.complete = complete;
        script
    };
    script(false).holds();
    assert_eq!(script(true).check().verdict(), Verdict::Violated);
}

#[test]
fn a_key_may_vanish_with_its_lease() {
    let attach = Action::Attach { lease: 7, key: "x".into(), value: "a".into() };
    let script = Script::new()
        .ok(1, 0..1, attach)
        .at(2)
        .ok(2, 2..3, read("x", "a", 2))
        .at(2)
        .ok(2, 4..5, read_nothing("x"))
        .at(3)
        .ok(2, 6..7, delete("x", false))
        .at(3);
    script.holds();
}

/// Writes `a`, `b` and `c` to a key. The write of `b` has an unknown outcome. `operation` runs while that
/// write is in flight, and returns revision 3.
fn during_an_unknown_write(operation: Action) -> Script {
    Script::new()
        .ok(1, 0..1, write("k", "a"))
        .at(2)
        .unknown(2, 2..9, write("k", "b"))
        .ok(3, 3..4, operation)
        .at(3)
        .ok(1, 5..6, write("k", "c"))
        .at(4)
}

/// Adds a read that returns `c` at the given key version.
fn read_version(script: Script, version: u64) -> Script {
    let found = Found { value: "c".into(), mod_revision: 4, create_revision: 2, version };
    script.ok(1, 7..8, Action::Read { key: "k".into(), found: Some(Some(found)) }).at(4)
}

/// Delivers `b` on a watch, at revision 3.
fn watched(mut script: Script) -> Script {
    let event = Event {
        key: "k".into(),
        value: Some("b".into()),
        revision: 3,
        create_revision: 2,
        version: 2,
        previous: Some(Some("a".into())),
    };
    let kind = DeliveryKind::Events(vec![event]);
    script.history.deliveries.push(Delivery { watch: 1, prefix: "k".into(), at: 9_000_000, node: 1, kind });
    script
}

#[test]
fn a_revocation_may_return_the_revision_of_an_unknown_write() {
    let revoke = || Action::Revoke { lease: 7 };
    read_version(during_an_unknown_write(revoke()), 3).holds();
    read_version(watched(during_an_unknown_write(revoke())), 3).holds();
    read_version(watched(during_an_unknown_write(revoke())), 2).has("t1", "wrong-version", &[0, 3, 4]);
    // Without the write of `b`, nothing explains why the key is at version 3.
    let script = Script::new().ok(1, 0..1, write("k", "a")).at(2);
    let script = script.ok(3, 3..4, revoke()).at(3).ok(1, 5..6, write("k", "c")).at(4);
    read_version(script, 3).has("t1", "wrong-version", &[0, 2, 3]);
    // Unlike a revocation, a release always deletes a key. It must therefore have created revision 3 itself,
    // which contradicts the watch event for `b` at that revision.
    let release = Action::Release { lock: "l".into(), token: 1 };
    let script = watched(during_an_unknown_write(release));
    assert_eq!(read_version(script, 3).check().verdict(), Verdict::Violated);
}

#[test]
fn an_ambiguous_deletion_is_not_credited_with_another_operations_revision() {
    let ambiguous = || Action::Delete { key: "y".into(), existed: None };
    // The deletion did not create revision 3, because a watch delivered the unknown write at that revision.
    read_version(watched(during_an_unknown_write(ambiguous())), 3).holds();
    // The deletion did not create revision 4, because the revocation had already returned that revision
    // before the deletion was called.
    Script::new()
        .ok(1, 0..1, write("k", "a"))
        .at(2)
        .ok(1, 2..3, Action::Attach { lease: 7, key: "k".into(), value: "b".into() })
        .at(3)
        .ok(1, 4..5, Action::Revoke { lease: 7 })
        .at(4)
        .ok(1, 6..7, read_nothing("k"))
        .at(4)
        .ok(2, 8..9, ambiguous())
        .at(4)
        .holds();
}

#[test]
fn overlapping_operations_in_one_process_are_malformed() {
    let script = Script::new().ok(1, 0..5, write("x", "a")).ok(1, 2..3, write("x", "b"));
    script.has("t0", "malformed", &[0, 1]);
}
