//! Writes a history as JSON lines.

use std::io::{self, Write};

use quorate_types::{Level, json};
use serde::Serialize;

use super::{
    VERSION,
    row::{
        CancelledRow, ConditionRow, DeliveryRow, End, EventRow, FaultRow, FinalRow, FoundRow, Function,
        LeaderRow, Name, OpenedRow, OperationRow, PairRow, ProgressRow, StepRow,
    },
};
use crate::history::{
    About, Action, Condition, Delivery, DeliveryKind, Event, Expected, Fault, FinalState, Found, History,
    Leadership, Operation, Outcome, Seen, Step, Text,
};

/// Writes a history row by row during a run. Rows can be written in any order. The writer does not
/// buffer, so pass a buffered `out`.
pub struct Writer<W: Write> {
    out: W,
}

impl<W: Write> Writer<W> {
    /// Creates a writer and writes `about` as the first line, with its version set to [`VERSION`].
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn new(out: W, about: &About) -> io::Result<Writer<W>> {
        let mut writer = Writer { out };
        writer.line(&About { quorate_history: VERSION, ..about.clone() })?;
        Ok(writer)
    }

    /// Writes a completed operation.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn operation(&mut self, operation: &Operation) -> io::Result<()> {
        self.line(&operation_row(operation))
    }

    /// Writes a message received on a watch.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn delivery(&mut self, delivery: &Delivery) -> io::Result<()> {
        self.line(&delivery_row(delivery))
    }

    /// Writes a fault that has ended.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn fault(&mut self, fault: &Fault) -> io::Result<()> {
        self.line(&FaultRow { fault })
    }

    /// Writes an observed leader.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn leader(&mut self, leader: &Leadership) -> io::Result<()> {
        self.line(&LeaderRow { leader })
    }

    /// Writes the final state of a member.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn final_state(&mut self, state: &FinalState) -> io::Result<()> {
        self.line(&FinalRow { state })
    }

    /// Flushes and returns `out`.
    ///
    /// # Errors
    /// Fails if `out` returns an error.
    pub fn end(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }

    fn line(&mut self, row: &impl Serialize) -> io::Result<()> {
        json::write(&mut self.out, row)?;
        self.out.write_all(b"\n")
    }
}

/// Writes a whole history.
///
/// # Errors
/// Fails if `out` returns an error.
pub fn write(history: &History, out: impl Write) -> io::Result<()> {
    let mut writer = Writer::new(out, &history.about)?;
    history.operations.iter().try_for_each(|operation| writer.operation(operation))?;
    history.deliveries.iter().try_for_each(|delivery| writer.delivery(delivery))?;
    history.faults.iter().try_for_each(|fault| writer.fault(fault))?;
    history.leaders.iter().try_for_each(|leader| writer.leader(leader))?;
    history.finals.iter().try_for_each(|state| writer.final_state(state))?;
    writer.end().map(|_| ())
}

/// Returns the row of an operation, without a line break.
///
/// # Errors
/// Fails if serialization fails. This does not happen in practice, since every field has a JSON
/// form.
pub fn operation_line(operation: &Operation) -> io::Result<String> {
    let mut line = Vec::new();
    json::write(&mut line, &operation_row(operation))?;
    String::from_utf8(line).map_err(io::Error::other)
}

fn operation_row(operation: &Operation) -> OperationRow<'_> {
    let (outcome, error) = match &operation.outcome {
        Outcome::Ok => (End::Ok, None),
        Outcome::Fail(why) => (End::Fail, Some(&**why)),
        Outcome::Unknown(why) => (End::Info, Some(&**why)),
    };
    let mut row = OperationRow {
        index: Some(operation.index),
        process: Some(operation.process),
        session: Some(operation.session),
        part: operation.part.as_deref().map(Into::into),
        call: Some(operation.call),
        ret: Some(operation.ret),
        outcome: Some(Name(outcome)),
        error: error.filter(|why| !why.is_empty()).map(Into::into),
        ..OperationRow::default()
    };

    key_action(&operation.action, &mut row);
    lock_action(&operation.action, &mut row);
    lease_action(&operation.action, &mut row);
    level(operation.level, &mut row);
    if let Some(seen) = &operation.seen {
        header(seen, &mut row);
    }
    row
}

fn key_action<'a>(action: &'a Action, row: &mut OperationRow<'a>) {
    match action {
        Action::Read { key, found } => {
            row.f = Some(Name(Function::Read));
            row.key = text(key);
            row.found = found.as_ref().map(|found| found.as_ref().map(found_row));
        }
        Action::Write { key, value } => {
            row.f = Some(Name(Function::Write));
            row.key = text(key);
            row.value = text(value);
        }
        Action::Delete { key, existed } => {
            row.f = Some(Name(Function::Delete));
            row.key = text(key);
            row.existed = *existed;
        }
        Action::Cas { key, old, new, swapped } => {
            row.f = Some(Name(Function::Cas));
            row.key = text(key);
            row.old = Some(old.as_deref().map(Into::into));
            row.new = text(new);
            row.swapped = *swapped;
        }
        Action::Range { prefix, found } => {
            row.f = Some(Name(Function::Range));
            row.prefix = text(prefix);
            row.pairs =
                found.as_ref().map(|pairs| pairs.iter().map(|(key, found)| pair_row(key, found)).collect());
        }
        Action::Txn { when, steps, applied } => {
            row.f = Some(Name(Function::Txn));
            row.done = *applied;
            row.when =
                Some(when.iter().map(condition_row).collect()).filter(|when: &Vec<_>| !when.is_empty());
            row.steps = Some(steps.iter().map(step_row).collect());
        }
        _ => {}
    }
}

fn lock_action<'a>(action: &'a Action, row: &mut OperationRow<'a>) {
    match action {
        Action::Acquire { lock, token, sure_until } => {
            row.f = Some(Name(Function::Acquire));
            row.lock = text(lock);
            row.token = *token;
            row.sure_until = *sure_until;
        }
        Action::Renew { lock, token, sure_until } => {
            row.f = Some(Name(Function::Renew));
            row.lock = text(lock);
            row.token = Some(*token);
            row.sure_until = *sure_until;
        }
        Action::Release { lock, token } => {
            row.f = Some(Name(Function::Release));
            row.lock = text(lock);
            row.token = Some(*token);
        }
        Action::Guarded { lock, token, key, value, done } => {
            row.f = Some(Name(Function::Guarded));
            row.lock = text(lock);
            row.token = Some(*token);
            row.key = text(key);
            row.value = text(value);
            row.done = *done;
        }
        _ => {}
    }
}

fn lease_action<'a>(action: &'a Action, row: &mut OperationRow<'a>) {
    match action {
        Action::Grant { ttl, lease } => {
            row.f = Some(Name(Function::Grant));
            row.ttl = Some(*ttl);
            row.lease = *lease;
        }
        Action::KeepAlive { lease, ttl } => {
            row.f = Some(Name(Function::KeepAlive));
            row.lease = Some(*lease);
            row.ttl = *ttl;
        }
        Action::Revoke { lease } => {
            row.f = Some(Name(Function::Revoke));
            row.lease = Some(*lease);
        }
        Action::Attach { lease, key, value } => {
            row.f = Some(Name(Function::Attach));
            row.lease = Some(*lease);
            row.key = text(key);
            row.value = text(value);
        }
        _ => {}
    }
}

fn text(text: &Text) -> Option<super::row::Str<'_>> {
    Some((&**text).into())
}

fn found_row(found: &Found) -> FoundRow<'_> {
    let Found { value, mod_revision, create_revision, version } = found;
    FoundRow {
        value: (&**value).into(),
        mod_revision: *mod_revision,
        create_revision: *create_revision,
        version: *version,
    }
}

fn pair_row<'a>(key: &'a Text, found: &'a Found) -> PairRow<'a> {
    let FoundRow { value, mod_revision, create_revision, version } = found_row(found);
    PairRow { key: (&**key).into(), value, mod_revision, create_revision, version }
}

fn condition_row(condition: &Condition) -> ConditionRow<'_> {
    let row = ConditionRow { key: (&*condition.key).into(), ..ConditionRow::default() };
    match &condition.expected {
        Expected::Value(value) => ConditionRow { value: Some(value.as_deref().map(Into::into)), ..row },
        Expected::ModRevision(revision) => ConditionRow { mod_revision: Some(*revision), ..row },
    }
}

fn step_row(step: &Step) -> StepRow<'_> {
    let row = StepRow::default();
    match step {
        Step::Read(key, found) => {
            let found = found.as_ref().map(|found| found.as_ref().map(found_row));
            StepRow { read: text(key), found, ..row }
        }
        Step::Write(key, value) => StepRow { write: text(key), value: text(value), ..row },
        Step::List(key, all) => {
            let elements = all.as_ref().map(|all| all.iter().map(|element| (&**element).into()).collect());
            StepRow { list: text(key), elements, ..row }
        }
        Step::Append(key, element) => StepRow { append: text(key), element: text(element), ..row },
    }
}

fn level(level: Option<Level>, row: &mut OperationRow) {
    row.level = level.map(Name);
    match level {
        Some(Level::Bounded { max_age }) => row.max_age_ms = Some(max_age.as_secs_f64() * 1e3),
        Some(Level::Session { min_revision }) => row.min_revision = Some(min_revision),
        _ => {}
    }
}

fn header(seen: &Seen, row: &mut OperationRow) {
    row.node = Some(seen.node);
    row.term = Some(seen.term);
    row.revision = Some(seen.revision);
    row.applied = Some(seen.applied);
    row.role = seen.role.map(Name);
    row.mechanism = seen.mechanism.map(Name);
    row.served = seen.served.map(Name);
    row.staleness_bound = seen.staleness_bound;
    row.stored = seen.stored.then_some(true);
}

fn delivery_row(delivery: &Delivery) -> DeliveryRow<'_> {
    let row = DeliveryRow {
        watch: delivery.watch,
        prefix: (&*delivery.prefix).into(),
        at: delivery.at,
        node: delivery.node,
        ..DeliveryRow::default()
    };

    match &delivery.kind {
        DeliveryKind::Opened { from } => DeliveryRow { opened: Some(OpenedRow { from: *from }), ..row },
        DeliveryKind::Events(events) => {
            DeliveryRow { events: Some(events.iter().map(event_row).collect()), ..row }
        }
        DeliveryKind::Progress { revision } => {
            DeliveryRow { progress: Some(ProgressRow { revision: *revision }), ..row }
        }
        DeliveryKind::Cancelled { why, compacted } => {
            let cancelled = CancelledRow { why: (&**why).into(), compacted: *compacted };
            DeliveryRow { cancelled: Some(cancelled), ..row }
        }
    }
}

fn event_row(event: &Event) -> EventRow<'_> {
    EventRow {
        key: (&*event.key).into(),
        value: event.value.as_deref().map(Into::into),
        revision: event.revision,
        create_revision: event.create_revision,
        version: event.version,
        previous: event.previous.as_ref().map(|previous| previous.as_deref().map(Into::into)),
    }
}
