//! What `undo` prints: its progress, a line for each key that the user must know of, and a summary.

use std::{collections::BTreeMap, fmt, io, process::ExitCode};

use bytes::Bytes;
use quorate_types::Error;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    key_id::KeySet,
    obstacles::Obstacles,
    steps::{Action, Step},
};
use crate::{
    Context, Failure, OutputForm,
    history::list::beginning,
    note,
    output::{self, BytesField, unless_closed},
    progress::Progress,
    revisions::Written,
    success_if,
};

/// A real run names this many of the keys that it changes.
const CHANGES_NAMED_MAX: u64 = 10;

#[derive(Serialize)]
struct KeyLine {
    action: &'static str,
    #[serde(flatten)]
    key: BytesField,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(flatten)]
    current_value: Option<BytesField>,
    #[serde(flatten)]
    old_value: Option<BytesField>,
}

/// Why a key is left out.
pub(super) struct Reason {
    /// The name in JSON.
    name: &'static str,
    pub text: &'static str,
}

pub(super) struct Report<'a> {
    pub is_dry_run: bool,
    pub written: Written,
    pub restored: u64,
    pub unchanged: u64,
    pub conflicts: KeySet,
    /// The result of looking for the causes of the conflicts.
    pub obstacles: Option<Result<Obstacles, Error>>,
    deleted: u64,
    too_large: u64,
    left_out: BTreeMap<Action, u64>,
    /// For JSON output, the first keys that a real run has changed.
    first_changes: Vec<KeyLine>,
    progress: &'a Progress,
}

impl<'a> Report<'a> {
    pub fn new(is_dry_run: bool, progress: &'a Progress) -> Self {
        Report {
            is_dry_run,
            written: Written::default(),
            restored: 0,
            unchanged: 0,
            conflicts: KeySet::default(),
            obstacles: None,
            deleted: 0,
            too_large: 0,
            left_out: BTreeMap::new(),
            first_changes: Vec::new(),
            progress,
        }
    }

    pub fn progress(&self, line: fmt::Arguments) {
        self.progress.print(&line.to_string(), false);
    }

    /// Counts a key. A dry run lists every key. A real run lists the first that it changes, and all that it does not.
    pub fn add(&mut self, context: &mut Context<'_>, step: &Step) -> io::Result<()> {
        self.count(step);

        let is_json = context.global.output == OutputForm::Json;
        if step.is_write() && !self.is_dry_run {
            if self.restored + self.deleted > CHANGES_NAMED_MAX {
                return Ok(());
            }
            // Programs take every line of a real run for a key that was not restored.
            if is_json {
                self.first_changes.push(self.object(step));
                return Ok(());
            }
        }

        // A reader such as `head` must not end the work halfway.
        self.progress.clear();
        unless_closed(if is_json {
            output::json(context.out, &self.object(step))
        } else {
            writeln!(context.out, "{}", self.line(step))
        })
    }

    fn count(&mut self, step: &Step) {
        match step.action() {
            Action::Restore => self.restored += 1,
            Action::Delete => self.deleted += 1,
            Action::TooLarge => self.too_large += 1,
            Action::Conflict => self.conflicts.insert(&step.key),
            left_out => *self.left_out.entry(left_out).or_default() += 1,
        }
    }

    fn line(&self, step: &Step) -> String {
        let line = format!("{}\t{}", name(step.action()), output::bytes(&step.key));
        let shown = |value: &Option<Bytes>| value.as_deref().map_or("(missing)".to_owned(), beginning);
        match reason(step.action()) {
            Some(reason) => format!("{line}\t{}", reason.text),
            None if self.is_dry_run => {
                format!("{line}\t{} -> {}", shown(&step.current_value), shown(&step.value))
            }
            None => line,
        }
    }

    fn object(&self, step: &Step) -> KeyLine {
        let field = |name, value: &Option<Bytes>| {
            value.clone().filter(|_| self.is_dry_run).map(|value| BytesField(name, value))
        };
        KeyLine {
            action: name(step.action()),
            key: BytesField("key", step.key.clone()),
            reason: reason(step.action()).map(|reason| reason.name),
            current_value: field("current_value", &step.current_value),
            old_value: field("old_value", &step.value),
        }
    }

    /// Prints the summary, and returns the exit code.
    pub fn finish(self, context: &mut Context<'_>) -> io::Result<ExitCode> {
        self.progress.clear();
        unless_closed(self.print_summary(context).and_then(|()| context.out.flush()))?;

        let Report { unchanged, too_large, .. } = self;
        if unchanged > 0 {
            note(format_args!("{unchanged} key(s) needed no change"));
        }
        for (action, count) in &self.left_out {
            if let Some(reason) = reason(*action) {
                note(format_args!("left out {count} key(s): {}", reason.text));
            }
        }
        if too_large > 0 {
            note(format_args!(
                "{too_large} key(s) exceed the members' limits on a key, a value or a request"
            ));
        }
        self.explain_conflicts();

        // A lock's holder has already been told that it has lost the lock, so nothing remains to be repaired.
        let leaves_only_locks = self.left_out.keys().all(|action| *action == Action::LeaveLockEntry);
        Ok(success_if(self.conflicts.count() + too_large == 0 && leaves_only_locks))
    }

    fn explain_conflicts(&self) {
        let conflicts = self.conflicts.count();
        if conflicts > 0 {
            note(format_args!("{conflicts} key(s) were changed again, and those changes stay"));
        }
        match &self.obstacles {
            Some(Ok(obstacles)) => obstacles.print(),
            Some(Err(error)) => note(format_args!("cannot list the changes that are in the way: {error}")),
            None => {}
        }
    }

    fn print_summary(&self, context: &mut Context<'_>) -> io::Result<()> {
        let Report { restored, deleted, written: Written { revisions, .. }, .. } = self;
        if context.global.output == OutputForm::Json {
            output::json(context.out, &self.summary())
        } else if self.is_dry_run {
            writeln!(context.out, "dry run: {restored} to restore, {deleted} to delete")
        } else if revisions.is_empty() {
            writeln!(context.out, "0 restored, 0 deleted")
        } else {
            writeln!(context.out, "{restored} restored, {deleted} deleted, {revisions}")
        }
    }

    fn summary(&self) -> Value {
        let revisions = &self.written.revisions;
        let obstacles = self.obstacles.as_ref().and_then(|found| found.as_ref().ok());
        json!({
            "dry_run": self.is_dry_run,
            "restored": self.restored,
            "deleted": self.deleted,
            "unchanged": self.unchanged,
            "conflicts": self.conflicts.count(),
            "too_large": self.too_large,
            "left_out": self.left_out.values().sum::<u64>(),
            "first_changes": self.first_changes,
            "revisions": revisions,
            "first_revision": (!revisions.is_empty()).then(|| revisions.first()),
            "last_revision": (!revisions.is_empty()).then(|| revisions.last()),
            "revisions_in_the_way": obstacles.map(|obstacles| &obstacles.revisions),
        })
    }

    /// Adds to a failure how far the work has come.
    pub fn stopped_by(self, context: &mut Context<'_>, failure: Failure) -> Failure {
        self.progress.clear();
        if self.written.is_nothing() {
            return Failure { message: format!("{}; nothing was undone", failure.message), ..failure };
        }

        let progress = format!("restoring {} keys and deleting {}", self.restored, self.deleted);
        self.written.stopped_by(context, failure, &progress, self.summary())
    }
}

fn name(action: Action) -> &'static str {
    match action {
        Action::Restore => "restore",
        Action::Delete => "delete",
        Action::Conflict => "conflict",
        Action::TooLarge => "too-large",
        _ => "left-out",
    }
}

pub(super) fn reason(action: Action) -> Option<Reason> {
    let (name, text) = match action {
        Action::Restore | Action::Delete | Action::Conflict | Action::TooLarge => return None,
        Action::LeaveLockEntry => ("lock_entry", "an entry of a lock or an election"),
        Action::LeaveRecord => ("once_per_record", "a --once-per record, which is never rewound"),
        Action::LeaveOnLease => {
            ("claimed_by_lease", "a process has created it or taken it over with its lease")
        }
        Action::LeaveExpired => ("lease_ended", "its former lease has ended"),
        Action::LeaveDenied => ("lease_denied", "this user may not use its former lease"),
    };
    Some(Reason { name, text })
}
