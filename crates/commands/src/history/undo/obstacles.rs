//! Explains conflicts: finds the revisions that are in the way, and what undoing them too would discard.

use std::collections::HashMap;

use quorate_types::{Error, KeyRange, Revision, Watch, WatchEvent};

use super::{key_id::KeySet, report::Report};
use crate::{
    Context,
    history::{Kept, command::undo_command, events::Events},
    note, output,
    revisions::Revisions,
};

/// How many changes of one revision are named, both of keys in conflict and of other keys.
const CHANGES_NAMED_MAX: usize = 5;

/// The unnamed revisions that have changed a key in conflict after a named revision did.
#[derive(Default)]
pub(super) struct Obstacles {
    pub revisions: Revisions,
    /// The command that undoes them together with the named revisions.
    command: String,
    /// What they have done. Revisions with the same description, such as the puts of a heartbeat, share an entry.
    changes: HashMap<String, Revisions>,
    /// Whether one of them has changed many keys. It may be a batch of a `load`, whose other batches are not in the way.
    has_batches: bool,
}

/// What one unnamed revision has done to the selected keys.
#[derive(Default)]
struct LaterRevision {
    revision: Revision,
    in_the_way: Sample,
    /// The changes that are not in the way, but would be undone with the others.
    others: Sample,
}

/// The first few of some changes, and their number.
#[derive(Default)]
struct Sample {
    named: Vec<String>,
    count: usize,
}

impl Obstacles {
    /// Replays the history again, because conflicts can arise until the last write.
    pub async fn find(
        context: &Context<'_>,
        named: &Revisions,
        keys: &KeyRange,
        report: &Report<'_>,
    ) -> Result<Obstacles, Error> {
        let source = &context.source();
        let now = Kept::read(source, keys).await?.header.revision;
        let watch = Watch { start_revision: named.first(), ..Watch::new(keys.clone()) };
        let mut events = Events::new(source, watch);

        let mut obstacles = Obstacles::default();
        // The keys in conflict that a named revision has changed so far.
        let mut affected = KeySet::default();
        let mut later = LaterRevision::default();
        let own = &report.written.revisions;

        while let Some(part) = events.next_until(now).await? {
            report.progress(format_args!(
                "looking for the changes in the way: {} revisions left",
                now - part.revision
            ));
            if part.revision != later.revision {
                obstacles.add(&later, own);
                later = LaterRevision { revision: part.revision, ..LaterRevision::default() };
            }

            let is_named = named.contains(part.revision);
            for event in part.events {
                let key = &event.kv.key;
                if is_named {
                    if report.conflicts.contains(key) {
                        affected.insert(key);
                    }
                } else if affected.contains(key) {
                    later.in_the_way.add(&event);
                } else {
                    later.others.add(&event);
                }
            }
        }
        obstacles.add(&later, own);

        obstacles.command = undo_command(&context.global, &named.union(&obstacles.revisions), keys);
        Ok(obstacles)
    }

    fn add(&mut self, later: &LaterRevision, own: &Revisions) {
        if later.in_the_way.count == 0 {
            return;
        }

        let description = if own.contains(later.revision) {
            "written by this undo".to_owned()
        } else if later.others.count == 0 {
            later.in_the_way.describe()
        } else {
            format!("{}; and of other keys: {}", later.in_the_way.describe(), later.others.describe())
        };
        self.has_batches |=
            !own.contains(later.revision) && later.in_the_way.count + later.others.count > CHANGES_NAMED_MAX;
        self.revisions.push(later.revision);
        self.changes.entry(description).or_default().push(later.revision);
    }

    /// Prints the command last, where a long list does not push it out of view.
    pub fn print(&self) {
        note(format_args!("in the way: {}", self.revisions));
        note("undoing those too would discard these later changes:");

        let mut changes = Vec::from_iter(&self.changes);
        changes.sort_unstable_by_key(|(_, revisions)| revisions.first());
        for (description, revisions) in changes {
            note(format_args!("  {revisions}: {description}"));
        }

        if self.has_batches {
            note("if some of these revisions come from a wrong `load`, undo the whole list that it printed");
        }
        note(format_args!(
            "to discard them, run `{}`. Remove from its list any revision that must stay. To see the values first, add \
             --dry-run after `undo`",
            self.command
        ));
    }
}

impl Sample {
    fn add(&mut self, event: &WatchEvent) {
        self.count += 1;
        if self.named.len() < CHANGES_NAMED_MAX {
            let verb = if event.deleted { "delete" } else { "put" };
            self.named.push(format!("{verb} {}", output::bytes(&event.kv.key)));
        }
    }

    fn describe(&self) -> String {
        let named = self.named.join(", ");
        match self.count - self.named.len() {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }
}
