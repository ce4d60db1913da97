//! Applies all changes in revision order, and compares every answer with the state.

use quorate_types::Revision;

use super::{
    Replay, ReplayedChange, TIER,
    revision_order::{Entry, Gap, Kind, RevisionOrder},
    state::{Claim, State, Value},
};
use crate::{
    effect::{self, Change, Effect},
    history::{Action, Condition, Expected, Found, Operation, Step, Text},
    index::{Index, Key},
    verdict::{Findings, Violation},
};

/// Replays the history and reports answers that contradict the state at their revision.
pub fn run(index: &Index<'_>, order: &RevisionOrder<'_>, findings: &mut Findings) -> Replay {
    // Only a complete history is known to begin with an empty store.
    let start = if index.history.about.complete { State::absent() } else { State::default() };
    let replay = Replay { changes: vec![vec![]; index.len()], log: vec![], contradictions: vec![] };
    let states = vec![start; index.len()];
    let mut replayer = Replayer { index, order, findings, states, replay, unattributed: 0, last_write: None };

    for entry in &order.entries {
        replayer.replay(*entry);
    }
    replayer.replay
}

struct Replayer<'a, 'b> {
    index: &'b Index<'a>,
    order: &'b RevisionOrder<'a>,
    findings: &'b mut Findings,
    states: Vec<State<'a>>,
    replay: Replay,
    /// Number of unattributed changes applied so far.
    unattributed: usize,
    last_write: Option<Entry>,
}

/// The operation that is being replayed.
#[derive(Clone, Copy)]
struct Current<'a> {
    /// Position in the history.
    at: u32,
    operation: &'a Operation,
    /// The revision that it creates, if any.
    creates: Option<Revision>,
    /// The revision of the state that it sees.
    sees: Revision,
}

/// The revision of a change, and the position of its writer if known.
#[derive(Clone, Copy)]
struct Origin {
    revision: Revision,
    writer: Option<u32>,
}

impl<'a> Replayer<'a, '_> {
    fn replay(&mut self, entry: Entry) {
        self.apply_unattributed(entry.revision);

        let operation = &self.index.history.operations[entry.at as usize];
        let creates = (entry.kind == Kind::Created).then_some(entry.revision);
        if creates.is_some() {
            self.check_unique(entry);
        }

        // A write's conditions and reads refer to the state before its own revision.
        let sees = entry.revision - u64::from(creates.is_some());
        self.check_and_apply(Current { at: entry.at, operation, creates, sees });
    }

    /// Applies changes whose writer is unknown, up to `until`.
    fn apply_unattributed(&mut self, until: Revision) {
        while let Some((revision, key, value)) = self.order.unattributed.get(self.unattributed).copied()
            && revision <= until
        {
            self.unattributed += 1;
            let origin = Origin { revision, writer: None };
            match value {
                Some(value) => self.set(key, self.value(key, value), origin),
                None => self.delete(key, origin),
            }
        }
    }

    fn check_unique(&mut self, entry: Entry) {
        if let Some(other) = self.last_write.replace(entry)
            && other.revision == entry.revision
        {
            let operations = &self.index.history.operations;
            let operations = [other, entry].map(|entry| operations[entry.at as usize].index).to_vec();
            let why = format!("two writes claim revision {}", entry.revision);
            let anomaly = "duplicate-revision";
            self.findings.violated(Violation { tier: TIER, anomaly, level: None, why, operations });
        }
    }

    fn check_and_apply(&mut self, current: Current<'a>) {
        // A transaction applies its own steps, because its reads must see its earlier writes. So it returns early.
        match &current.operation.action {
            Action::Read { key, found: Some(found) } => self.check_read(current, key, found.as_ref()),
            Action::Range { prefix, found: Some(found) } => self.check_range(current, prefix, found),
            Action::Delete { key, existed } => match (current.creates, existed) {
                (Some(_), Some(true)) => self.check_claim(current, key, Claim::Present),
                (None, Some(false)) => self.check_claim(current, key, Claim::Absent),
                (Some(_), None) if current.operation.is_unknown() => {
                    self.check_claim(current, key, Claim::Present);
                }
                _ => {}
            },
            Action::Cas { key, old, swapped, .. } => match (current.creates, swapped, old) {
                (Some(_), _, Some(old)) => self.check_claim(current, key, Claim::Value(old)),
                (Some(_), _, None) => self.check_claim(current, key, Claim::Absent),
                (None, Some(false), _) => {
                    let expected = Expected::Value(old.clone());
                    self.check_refusal(current, &[Condition { key: key.clone(), expected }]);
                }
                _ => {}
            },
            Action::Txn { when, applied: Some(false), .. } => return self.check_refusal(current, when),
            Action::Txn { when, steps, .. } => return self.transaction(current, when, steps),
            _ => {}
        }

        self.apply(current);
    }

    fn apply(&mut self, current: Current<'a>) {
        let Some(revision) = current.creates else { return };
        let origin = Origin { revision, writer: Some(current.at) };
        effect::changes(&current.operation.action, |key, change| {
            let key = self.index.key(key);
            match change {
                Change::Set(value) => self.set(key, self.value(key, value), origin),
                Change::Append(element) => self.append(key, element, origin),
                Change::Delete => self.delete(key, origin),
            }
        });

        if let Action::Attach { key, .. } = &current.operation.action {
            self.states[self.index.key(key) as usize].attached = true;
        }
    }

    fn transaction(&mut self, current: Current<'a>, when: &'a [Condition], steps: &'a [Step]) {
        // Conditions come first, because they refer to the state before the transaction's writes.
        for Condition { key, expected } in when {
            let claim = match expected {
                Expected::Value(Some(value)) => Claim::Value(value),
                Expected::Value(None) | Expected::ModRevision(0) => Claim::Absent,
                Expected::ModRevision(revision) => Claim::Modified(*revision),
            };
            self.check_claim(current, key, claim);
        }

        let origin = current.creates.map(|revision| Origin { revision, writer: Some(current.at) });
        for step in steps {
            match (step, origin) {
                (Step::Read(key, Some(found)), _) => self.check_read(current, key, found.as_ref()),
                (Step::List(key, Some(list)), _) => self.check_claim(current, key, Claim::List(list)),
                (Step::Write(key, value), Some(origin)) => {
                    let key = self.index.key(key);
                    self.set(key, self.value(key, value), origin);
                }
                (Step::Append(key, element), Some(origin)) => {
                    self.append(self.index.key(key), element, origin);
                }
                _ => {}
            }
        }
    }

    fn value(&self, key: Key, text: &'a str) -> Value<'a> {
        if self.index.lists[key as usize] {
            Value::List(effect::elements(text).collect())
        } else {
            Value::Text(text)
        }
    }

    fn set(&mut self, key: Key, value: Value<'a>, origin: Origin) {
        let uncertain = self.is_version_uncertain(key, origin.revision);
        let state = &mut self.states[key as usize];
        state.set(value, origin.revision);
        state.counted &= !uncertain;
        self.log_change(key, origin);
    }

    fn append(&mut self, key: Key, element: &'a str, origin: Origin) {
        let uncertain = self.is_version_uncertain(key, origin.revision);

        // If an unobserved write may have changed the list, the result of the append is unknown.
        let may_have_changed = self.may_have_changed(key, origin.revision);
        let state = &mut self.states[key as usize];
        let known = state.known && !may_have_changed;

        // Move the list out but leave a placeholder, because `State::set` must see that the key exists.
        let before = state.value.as_mut().map(|value| std::mem::replace(value, Value::Text("")));
        let mut value = before.unwrap_or(Value::List(vec![]));
        value.push(element);

        state.set(value, origin.revision);
        state.known = known;
        state.counted &= !uncertain;
        self.log_change(key, origin);
    }

    fn delete(&mut self, key: Key, origin: Origin) {
        self.states[key as usize].delete(origin.revision);
        self.log_change(key, origin);
    }

    fn log_change(&mut self, key: Key, Origin { revision, writer }: Origin) {
        let changes = &mut self.replay.changes[key as usize];
        if changes.last() != Some(&revision) {
            changes.push(revision);
            self.replay.log.push(ReplayedChange { revision, key, writer });
        }
    }

    /// Returns whether the number of changes to the key before this revision is uncertain.
    fn is_version_uncertain(&self, key: Key, revision: Revision) -> bool {
        let state = &self.states[key as usize];
        self.may_have_changed(key, revision) || (state.modified == revision && state.value.is_some())
    }

    /// Returns whether an unobserved write or a lease may have changed the key before this
    /// revision.
    fn may_have_changed(&self, key: Key, revision: Revision) -> bool {
        let state = &self.states[key as usize];
        let by_write = self.order.unobserved_by_key.contains_key(&key)
            && self.order.gap_within(state.confirmed, revision - 1).is_some();
        by_write || state.attached
    }

    fn check_read(&mut self, current: Current<'a>, key: &'a Text, found: Option<&'a Found>) {
        self.check_claim(current, key, found.map_or(Claim::Absent, Claim::Found));
    }

    fn check_range(&mut self, current: Current<'a>, prefix: &'a str, found: &'a [(Text, Found)]) {
        let index = self.index;
        for (key, found) in index.in_range(prefix, found) {
            self.check_key_claim(current, key, found.map_or(Claim::Absent, Claim::Found));
        }
    }

    fn check_claim(&mut self, current: Current<'a>, key: &'a Text, claim: Claim<'a>) {
        self.check_key_claim(current, self.index.key(key), claim);
    }

    /// Compares what an answer claims about a key with the replayed state. If they differ, but an
    /// unobserved write or the end of a lease explains the difference, the state is updated to match
    /// the claim.
    fn check_key_claim(&mut self, current: Current<'a>, key: Key, claim: Claim<'a>) {
        if !self.index.is_known(key) {
            return;
        }
        let state = &self.states[key as usize];

        // A transaction sees its own writes, at the revision that it creates.
        let sees = current.sees.max(state.confirmed.min(current.creates.unwrap_or(0)));
        let holds = claim.holds(state);

        // No unobserved write can explain a change from a later revision than the answer's own.
        if claim.modified() > sees || (state.known && !holds && !self.is_explained(key, claim, sees)) {
            self.report_claim(current, key, claim);
        } else if state.known && holds {
            self.confirm(current, key, claim);
        } else {
            self.adopt(key, claim, sees);
        }
    }

    fn confirm(&mut self, current: Current<'a>, key: Key, claim: Claim<'a>) {
        let state = &mut self.states[key as usize];

        // A matching value does not prove that the key is unchanged, since the same value may have been
        // written again. A matching modification revision does prove it.
        if matches!(claim, Claim::Absent) || claim.modified() > 0 {
            state.confirmed = state.confirmed.max(current.sees);
        }
        state.modified = state.modified.max(claim.modified());

        // If the replay has not counted the key's changes, it takes the answer's version on trust, and
        // counts from there.
        let Claim::Found(found) = claim else { return };
        if state.counted {
            let differs = |claimed: u64, known: u64| claimed != 0 && claimed != known;
            if differs(found.create_revision, state.created) || differs(found.version, state.version) {
                self.report_version(current, key, found);
            }
        } else if found.create_revision > 0 && found.version > 0 {
            state.created = found.create_revision;
            state.version = found.version;
            state.counted = true;
        }
    }

    fn adopt(&mut self, key: Key, claim: Claim<'a>, sees: Revision) {
        let value = match claim {
            Claim::Found(found) => Some(self.value(key, &found.value)),
            Claim::Value(text) => Some(Value::Text(text)),
            Claim::List(list) if !list.is_empty() => {
                Some(Value::List(list.iter().map(|element| &**element).collect()))
            }
            _ => None,
        };

        let is_absent = matches!(claim, Claim::Absent);
        let (created, version) = match claim {
            Claim::Found(found) => (found.create_revision, found.version),
            _ => (0, 0),
        };

        // Some claims, such as `Present`, do not give the value, so the state stays unknown after them.
        self.states[key as usize] = State {
            known: is_absent || value.is_some(),
            counted: is_absent || (created > 0 && version > 0),
            value,
            modified: claim.modified(),
            created,
            version,
            confirmed: sees,
            attached: false,
        };
    }

    /// Returns whether an unobserved write or the end of a lease can explain the claim.
    fn is_explained(&self, key: Key, claim: Claim<'_>, sees: Revision) -> bool {
        let state = &self.states[key as usize];
        let is_absence = matches!(claim, Claim::Absent | Claim::List([]));
        if is_absence && state.attached && state.confirmed < sees {
            return true;
        }

        // Any other change needs a revision without a known writer since the state was last confirmed.
        let Some(gap) = self.order.gap_within(state.confirmed, sees) else { return false };
        let fits = |operation: &Operation, change: Change<'_>| match (claim, change) {
            // The key was set, and then deleted with its lease.
            (Claim::Absent | Claim::List([]), Change::Set(_)) => {
                matches!(operation.action, Action::Attach { .. })
            }
            (Claim::Absent | Claim::List([]), Change::Delete) => true,
            (Claim::Absent, _) | (_, Change::Delete) => false,
            // A change with a known revision was observed, so the replay has applied it already.
            (Claim::Found(found), _) if found.mod_revision > 0 => false,
            (Claim::Found(found), Change::Set(value)) => found.value == *value,
            (Claim::Value(text), Change::Set(value)) => text == &**value,
            (Claim::Modified(revision), _) => self.order.gap_within(revision - 1, revision).is_some(),
            _ => true,
        };
        self.has_unobserved_write(key, gap, fits)
    }

    /// Returns whether an unobserved write may have changed the key in the gap, in a way that `fits` accepts.
    fn has_unobserved_write(
        &self,
        key: Key,
        gap: &Gap,
        fits: impl Fn(&Operation, Change<'_>) -> bool,
    ) -> bool {
        let writes = self.order.unobserved_by_key.get(&key).map_or(&[][..], Vec::as_slice);
        let mut writes = writes.iter().map(|at| &self.index.history.operations[*at as usize]);

        writes.any(|operation| {
            let mut found = false;
            effect::changes(&operation.action, |name, change| {
                found |= self.index.key(name) == key && fits(operation, change);
            });
            found && operation.call <= gap.deadline
        })
    }

    /// Checks an operation that was refused: at least one of its conditions must have failed.
    fn check_refusal(&mut self, current: Current<'a>, when: &[Condition]) {
        let may_have_failed = when.iter().any(|Condition { key, expected }| {
            let key = self.index.key(key);
            let state = &self.states[key as usize];
            let holds = match expected {
                Expected::Value(Some(value)) => Claim::Value(value).holds(state),
                Expected::Value(None) | Expected::ModRevision(0) => state.value.is_none(),
                Expected::ModRevision(revision) => Claim::Modified(*revision).holds(state),
            };

            // A condition that holds in the replay may still have failed, if the replay cannot be sure
            // of the key's state.
            let gap = self.order.gap_within(state.confirmed, current.sees);
            let may_have_expired = state.attached && state.confirmed < current.sees;
            let is_revision_unknown = matches!(expected, Expected::ModRevision(_)) && state.modified == 0;
            !holds
                || !state.known
                || !self.index.is_known(key)
                || is_revision_unknown && state.value.is_some()
                || may_have_expired
                || gap.is_some_and(|gap| self.has_unobserved_write(key, gap, |_, _| true))
        });
        if may_have_failed {
            return;
        }

        let why =
            format!("the operation was refused, although its conditions held at revision {}", current.sees);
        let modified = |condition: &Condition| self.states[self.index.key(&condition.key) as usize].modified;
        let revisions: Vec<Revision> = when.iter().map(modified).collect();
        self.report(current, "wrong-refusal", why, &revisions);
    }

    fn report_claim(&mut self, current: Current<'a>, key: Key, claim: Claim<'_>) {
        let state = &self.states[key as usize];
        let name = self.index.name(key);
        let why = format!(
            "the answer says that {name:?} held {} at revision {}, but it held {}",
            claim.text(),
            current.sees,
            state.text()
        );

        let anomaly = match current.creates {
            _ if claim.modified() > current.sees => "future-read",
            Some(_) => "lost-update",
            None if effect::is_read(current.operation) => "inconsistent-read",
            None => "wrong-answer",
        };
        self.report(current, anomaly, why, &[state.modified, claim.modified()]);
    }

    fn report_version(&mut self, current: Current<'a>, key: Key, found: &Found) {
        let state = &self.states[key as usize];
        let name = self.index.name(key);
        let why = format!(
            "the answer says that {name:?} was created at revision {} and has version {}, but it was created at \
             revision {} and has version {}",
            found.create_revision, found.version, state.created, state.version
        );
        self.report(current, "wrong-version", why, &[state.created, state.modified]);
    }

    /// Reports a violation by the current operation, together with the writers of the given
    /// revisions.
    fn report(&mut self, current: Current<'a>, anomaly: &'static str, why: String, revisions: &[Revision]) {
        let operations = &self.index.history.operations;
        let mut witness = vec![current.operation.index];

        for revision in revisions {
            let log = &self.replay.log;
            let from = log.partition_point(|change| change.revision < *revision);
            let writer = log.get(from).filter(|change| change.revision == *revision);
            if let Some(writer) = writer.and_then(|change| change.writer)
                && !witness.contains(&operations[writer as usize].index)
            {
                witness.push(operations[writer as usize].index);
            }
        }

        // The `levels` tier counts the wrong answers of reads for each level.
        if effect::effect(current.operation) == Effect::None {
            self.replay.contradictions.push((current.at, why.clone()));
        }

        let level = current.operation.level.map(|level| level.name());
        self.findings.violated(Violation { tier: TIER, anomaly, level, why, operations: witness });
    }
}
