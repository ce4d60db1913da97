//! Converts the fields of a row that describe the request and its result.

use super::{FieldError, required};
use crate::{
    format::{
        jsonl::row::{ConditionRow, FoundRow, Function, Name, Named, OperationRow, PairRow, StepRow, Str},
        text::Interner,
    },
    history::{Action, Condition, Expected, Found, Step, Text},
};

/// Converts the request and its result to an action. Takes the fields that the action uses from the row, and
/// rejects the row if fields of other actions remain.
pub(super) fn action(row: &mut OperationRow, ok: bool, texts: &mut Interner) -> Result<Action, FieldError> {
    let Name(f) = required(row.f, "f")?;
    let mut fields = Fields { row, ok, texts };
    let action = match f {
        Function::Read => Action::Read { key: fields.key()?, found: fields.found()? },
        Function::Write => Action::Write { key: fields.key()?, value: fields.value()? },
        Function::Delete => Action::Delete { key: fields.key()?, existed: fields.row.existed.take() },
        Function::Cas => fields.cas()?,
        Function::Range => fields.range()?,
        Function::Txn => fields.txn()?,
        Function::Acquire | Function::Renew | Function::Release | Function::Guarded => fields.lock(f)?,
        Function::Grant | Function::KeepAlive | Function::Revoke | Function::Attach => fields.lease(f)?,
    };

    // The action has taken its own fields, so any that are left belong to another function.
    refuse_other_fields(row, f)?;
    if !ok {
        refuse_result(&action, f)?;
    }
    Ok(action)
}

struct Fields<'a, 'b> {
    row: &'a mut OperationRow<'b>,
    ok: bool,
    texts: &'a mut Interner,
}

impl Fields<'_, '_> {
    fn key(&mut self) -> Result<Text, FieldError> {
        let key = self.row.key.take();
        self.text(key, "key")
    }

    fn value(&mut self) -> Result<Text, FieldError> {
        let value = self.row.value.take();
        self.text(value, "value")
    }

    fn text(&mut self, field: Option<Str>, name: &'static str) -> Result<Text, FieldError> {
        Ok(self.texts.get(&required(field, name)?.0))
    }

    /// Returns a field that must be present if the operation is `ok`.
    fn result<T>(&self, field: Option<T>, name: &'static str) -> Result<Option<T>, FieldError> {
        if self.ok { required(field, name).map(Some) } else { Ok(field) }
    }

    fn found(&mut self) -> Result<Option<Option<Found>>, FieldError> {
        let found = self.row.found.take();
        let found = self.result(found, "found")?;
        Ok(found.map(|found| found.map(|found| found_of(found, self.texts))))
    }

    fn cas(&mut self) -> Result<Action, FieldError> {
        let key = self.key()?;
        let old = required(self.row.old.take(), "old")?.map(|old| self.texts.get(&old.0));
        let new = self.row.new.take();
        let new = self.text(new, "new")?;
        let swapped = self.row.swapped.take();
        Ok(Action::Cas { key, old, new, swapped: self.result(swapped, "swapped")? })
    }

    fn range(&mut self) -> Result<Action, FieldError> {
        let prefix = self.row.prefix.take();
        let prefix = self.text(prefix, "prefix")?;
        let pairs = self.row.pairs.take();
        let Some(pairs) = self.result(pairs, "pairs")? else {
            return Ok(Action::Range { prefix, found: None });
        };

        let pairs: Vec<_> = pairs.into_iter().map(|pair| pair_of(pair, self.texts)).collect();
        if pairs.windows(2).any(|pair| pair[0].0 > pair[1].0) {
            return Err(FieldError::new("pairs", "expected pairs sorted by key"));
        }
        Ok(Action::Range { prefix, found: Some(pairs) })
    }

    fn txn(&mut self) -> Result<Action, FieldError> {
        let when = self.row.when.take().unwrap_or_default();
        let when = when.into_iter().map(|row| condition(row, self.texts)).collect::<Result<_, _>>()?;
        let steps = required(self.row.steps.take(), "steps")?;
        let done = self.row.done.take();
        let done = self.result(done, "done")?;
        let check = |step: Result<Step, FieldError>| step.and_then(|step| check_result(step, done));
        let steps = steps.into_iter().map(|row| check(step(row, self.texts))).collect::<Result<_, _>>()?;
        Ok(Action::Txn { when, steps, applied: done })
    }

    fn lock(&mut self, f: Function) -> Result<Action, FieldError> {
        let lock = self.row.lock.take();
        let lock = self.text(lock, "lock")?;
        let token = self.row.token.take();
        let sure_until = self.row.sure_until.take();
        if sure_until.is_some() && matches!(f, Function::Release | Function::Guarded) {
            return Err(unexpected("sure_until", f));
        }

        let known = |token| required(token, "token");
        Ok(match f {
            Function::Renew => Action::Renew { lock, token: known(token)?, sure_until },
            Function::Release => Action::Release { lock, token: known(token)? },
            Function::Guarded => {
                let (token, key, value) = (known(token)?, self.key()?, self.value()?);
                let done = self.row.done.take();
                Action::Guarded { lock, token, key, value, done: self.result(done, "done")? }
            }
            _ => Action::Acquire { lock, token, sure_until },
        })
    }

    fn lease(&mut self, f: Function) -> Result<Action, FieldError> {
        let lease = self.row.lease.take();
        let ttl = self.row.ttl.take();
        if ttl.is_some() && matches!(f, Function::Revoke | Function::Attach) {
            return Err(unexpected("ttl", f));
        }

        let known = |lease| required(lease, "lease");
        Ok(match f {
            Function::KeepAlive => Action::KeepAlive { lease: known(lease)?, ttl: self.result(ttl, "ttl")? },
            Function::Revoke => Action::Revoke { lease: known(lease)? },
            Function::Attach => {
                Action::Attach { lease: known(lease)?, key: self.key()?, value: self.value()? }
            }
            _ => Action::Grant { ttl: required(ttl, "ttl")?, lease: self.result(lease, "lease")? },
        })
    }
}

fn found_of(row: FoundRow, texts: &mut Interner) -> Found {
    let FoundRow { value, mod_revision, create_revision, version } = row;
    Found { value: texts.get(&value.0), mod_revision, create_revision, version }
}

fn pair_of(row: PairRow, texts: &mut Interner) -> (Text, Found) {
    let PairRow { key, value, mod_revision, create_revision, version } = row;
    let found = Found { value: texts.get(&value.0), mod_revision, create_revision, version };
    (texts.get(&key.0), found)
}

fn condition(row: ConditionRow, texts: &mut Interner) -> Result<Condition, FieldError> {
    let expected = match (row.value, row.mod_revision) {
        (Some(value), None) => Expected::Value(value.map(|value| texts.get(&value.0))),
        (None, Some(revision)) => Expected::ModRevision(revision),
        _ => {
            let what = "expected either \"value\" or \"mod_revision\" in a condition";
            return Err(FieldError::new("when", what));
        }
    };
    Ok(Condition { key: texts.get(&row.key.0), expected })
}

fn step(row: StepRow, texts: &mut Interner) -> Result<Step, FieldError> {
    let mut text = |text: &Str| texts.get(&text.0);
    match row {
        StepRow { read: Some(key), found, write: None, list: None, append: None, value: None, .. }
            if row.element.is_none() && row.elements.is_none() =>
        {
            let key = text(&key);
            Ok(Step::Read(key, found.map(|found| found.map(|found| found_of(found, texts)))))
        }
        StepRow { write: Some(key), value: Some(value), read: None, list: None, append: None, .. }
            if row.element.is_none() && row.elements.is_none() && row.found.is_none() =>
        {
            Ok(Step::Write(text(&key), text(&value)))
        }
        StepRow { list: Some(key), elements, read: None, write: None, append: None, value: None, .. }
            if row.element.is_none() && row.found.is_none() =>
        {
            let key = text(&key);
            Ok(Step::List(key, elements.map(|all| all.iter().map(&mut text).collect())))
        }
        StepRow {
            append: Some(key), element: Some(element), read: None, write: None, list: None, ..
        } if row.value.is_none() && row.elements.is_none() && row.found.is_none() => {
            Ok(Step::Append(text(&key), text(&element)))
        }
        _ => Err(FieldError::new("steps", STEP)),
    }
}

const STEP: &str = "expected steps of the form {\"read\", \"found\"}, {\"write\", \"value\"}, \
    {\"list\", \"elements\"} or {\"append\", \"element\"}";

/// Rejects a step that was applied but lacks its result, or that has a result but was not applied.
fn check_result(step: Step, done: Option<bool>) -> Result<Step, FieldError> {
    let (name, is_present) = match &step {
        Step::Read(_, found) => ("found", found.is_some()),
        Step::List(_, found) => ("elements", found.is_some()),
        Step::Write(..) | Step::Append(..) => return Ok(step),
    };

    match (done == Some(true), is_present) {
        (true, false) => {
            Err(FieldError::new("steps", format!("expected \"{name}\" in a step that was applied")))
        }
        (false, true) => {
            Err(FieldError::new("steps", format!("\"{name}\" is only allowed if the step was applied")))
        }
        _ => Ok(step),
    }
}

fn unexpected(name: &'static str, f: Function) -> FieldError {
    FieldError::new(name, format!("field \"{name}\" is not allowed in a row with \"f\": \"{}\"", f.name()))
}

fn refuse_other_fields(row: &OperationRow, f: Function) -> Result<(), FieldError> {
    let fields = [
        ("key", row.key.is_some()),
        ("value", row.value.is_some()),
        ("old", row.old.is_some()),
        ("new", row.new.is_some()),
        ("prefix", row.prefix.is_some()),
        ("when", row.when.is_some()),
        ("steps", row.steps.is_some()),
        ("lock", row.lock.is_some()),
        ("token", row.token.is_some()),
        ("lease", row.lease.is_some()),
        ("ttl", row.ttl.is_some()),
        ("found", row.found.is_some()),
        ("pairs", row.pairs.is_some()),
        ("existed", row.existed.is_some()),
        ("swapped", row.swapped.is_some()),
        ("done", row.done.is_some()),
        ("sure_until", row.sure_until.is_some()),
    ];

    match fields.iter().find(|(_, is_present)| *is_present) {
        Some((name, _)) => Err(unexpected(name, f)),
        None => Ok(()),
    }
}

/// Rejects a row that contains a result even though the operation is not `ok`.
fn refuse_result(action: &Action, f: Function) -> Result<(), FieldError> {
    let field = match action {
        Action::Read { found: Some(_), .. } => "found",
        Action::Range { found: Some(_), .. } => "pairs",
        Action::Delete { existed: Some(_), .. } => "existed",
        Action::Cas { swapped: Some(_), .. } => "swapped",
        Action::Txn { applied: Some(_), .. } | Action::Guarded { done: Some(_), .. } => "done",
        Action::Acquire { token: Some(_), .. } => "token",
        Action::Acquire { sure_until: Some(_), .. } | Action::Renew { sure_until: Some(_), .. } => {
            "sure_until"
        }
        Action::Grant { lease: Some(_), .. } => "lease",
        Action::KeepAlive { ttl: Some(_), .. } => "ttl",
        _ => return Ok(()),
    };

    let what = format!("\"{field}\" is only allowed if the outcome of the {} is \"ok\"", f.name());
    Err(FieldError::new(field, what))
}
