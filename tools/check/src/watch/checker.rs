//! Checks one watch, from its first message to its last.

use std::collections::{BTreeMap, HashMap, HashSet};

use quorate_types::Revision;

use super::{
    broken,
    known::{Change, KnownChanges},
};
use crate::{
    coverage::Guarantee,
    history::{Delivery, DeliveryKind, Event, Nanos},
    promises::{Broken, Promises},
};

/// A watch and the messages received on it so far.
pub(super) struct WatchChecker<'a, 'b, 'c> {
    watch: u64,
    known: &'b KnownChanges<'a>,
    promises: &'b mut Promises<'c>,
    prefix: &'a str,
    /// The first revision that the watch must deliver. If the watch was opened without a start
    /// revision, this is known only after the first message.
    start: Option<Revision>,
    last: Revision,
    /// Revision up to which the watch has reported progress.
    progress: Revision,
    /// The first revision that the current stream was asked for.
    from: Revision,
    /// When the current stream was opened, until it delivers an event.
    opened_at: Option<Nanos>,
    is_cancelled: bool,
    /// Whether the watch was cancelled because it needed compacted events.
    compacted: bool,
    delivered: HashSet<(Revision, &'a str)>,
    keys: HashMap<&'a str, &'a Event>,
    /// Inconsistencies with earlier events. They are reported only if no event is missing, since a
    /// missing event would explain them.
    contradictions: Vec<(&'static str, Broken)>,
    is_broken: bool,
}

impl<'a, 'b, 'c> WatchChecker<'a, 'b, 'c> {
    pub fn new(watch: u64, known: &'b KnownChanges<'a>, promises: &'b mut Promises<'c>) -> Self {
        WatchChecker {
            watch,
            known,
            promises,
            prefix: "",
            start: None,
            last: 0,
            progress: 0,
            from: 0,
            opened_at: None,
            is_cancelled: false,
            compacted: false,
            delivered: HashSet::new(),
            keys: HashMap::new(),
            contradictions: vec![],
            is_broken: false,
        }
    }

    /// Checks all messages, in order of arrival.
    pub fn check(mut self, deliveries: &[&'a Delivery]) {
        for delivery in deliveries {
            self.prefix = &delivery.prefix;
            match &delivery.kind {
                DeliveryKind::Opened { from } => self.opened(*from, delivery.at),
                DeliveryKind::Events(events) => self.message(events),
                DeliveryKind::Progress { revision } => self.progress(*revision),
                DeliveryKind::Cancelled { why, .. } if **why == *DeliveryKind::CLOSED => self.closed(),
                DeliveryKind::Cancelled { why, .. } if **why == *DeliveryKind::DRAINED => {
                    self.drained(delivery.at)
                }
                DeliveryKind::Cancelled { compacted, .. } => self.cancelled(*compacted),
            }
        }

        // Gaps come first, because a missing event would explain the contradictions.
        self.end_of_segment();
        if !self.is_broken {
            for (guarantee, broken) in std::mem::take(&mut self.contradictions) {
                self.promises.broken(guarantee, broken);
            }
        }
    }

    fn broken(&mut self, guarantee: &'static str, anomaly: &'static str, why: String) {
        self.is_broken = true;
        let why = format!("watch {} on {:?} {why}", self.watch, self.prefix);
        self.promises.broken(guarantee, broken(anomaly, why, vec![]));
    }

    /// Returns the next revision that the watch may need.
    fn next(&self) -> Revision {
        self.start.unwrap_or(0).max(self.last + 1)
    }

    fn opened(&mut self, from: Revision, at: Nanos) {
        // A cancelled watch may skip revisions when it is reopened, and must do so after a compaction.
        // Check what it has delivered so far, then treat it as a new watch.
        if self.is_cancelled && (self.compacted || from > self.next()) {
            self.end_of_segment();
        }

        self.is_cancelled = false;
        self.compacted = false;
        self.from = from;
        self.opened_at = Some(at);

        // A resumed stream continues the watch, so it must not move the start past events that are still due.
        if from > 0 && self.start.is_none() && self.last == 0 {
            self.start = Some(from);
        }
    }

    fn message(&mut self, events: &'a [Event]) {
        // An event that was delivered before is reported as a duplicate.
        if let Some(Event { key, revision, .. }) = events.first()
            && *revision == self.last
            && !self.delivered.contains(&(*revision, &**key))
        {
            let why =
                format!("delivered {key} in a later message than the other events of revision {revision}");
            self.broken("atomic", "watch-atomic", why);
        }

        for event in events {
            self.event(event);
        }
    }

    fn event(&mut self, event: &'a Event) {
        for guarantee in ["filter", "ordered", "unique", "bookmark"] {
            self.promises.checked(guarantee, 1);
        }
        if let Some(opened_at) = self.opened_at.take() {
            self.count_start(event.revision, opened_at);
        }

        let key = &*event.key;
        let revision = event.revision;
        let last = self.last;
        if self.is_cancelled {
            let why = format!("delivered {key} at revision {revision} after it was cancelled");
            self.broken("cancel", "watch-after-cancel", why);
        }

        // An event is reported for its first fault only: a duplicate, for example, is usually out of order too. A
        // faulty event does not advance the watch, so that the events after it are judged on their own.
        let start = *self.start.get_or_insert(revision);
        if !key.starts_with(self.prefix) {
            let why = format!("delivered {key} at revision {revision}, but that key is outside its prefix");
            self.broken("filter", "watch-filter", why);
        } else if !self.delivered.insert((revision, key)) {
            self.broken("unique", "watch-duplicate", format!("delivered {key} at revision {revision} twice"));
        } else if revision < start {
            let why = format!("delivered {key} at revision {revision}, before its start revision {start}");
            self.broken("filter", "watch-filter", why);
        } else if revision < last {
            let why = format!("delivered {key} at revision {revision} after revision {last}");
            self.broken("ordered", "watch-order", why);
        } else if revision <= self.progress {
            let progress = self.progress;
            let why =
                format!("delivered {key} at revision {revision} after reporting progress up to {progress}");
            self.broken("bookmark", "watch-bookmark", why);
        } else {
            self.check_content(event);
            self.last = revision;
        }
    }

    /// Counts a stream that began in the past or in the future. `first` is the revision of its first event.
    fn count_start(&mut self, first: Revision, opened_at: Nanos) {
        let Some((current, _)) = self.known.acked.before(opened_at) else { return };
        self.promises.chances(Guarantee::WatchCatchUp, u64::from(first <= current));
        self.promises.chances(Guarantee::WatchFuture, u64::from(self.from > current + 1));
    }

    /// Checks the event's previous value, version and create revision against the events before it.
    fn check_content(&mut self, event: &'a Event) {
        let before = self.keys.insert(&event.key, event);
        let (key, revision) = (&event.key, event.revision);
        let is_create = event.version == 1;

        // The previous value is known only if this watch has delivered it, or if the event creates the key.
        if let Some(previous) = &event.previous {
            self.promises.checked("previous", 1);
            let expected = match before {
                Some(before) => Some(before.value.as_deref()),
                None => is_create.then_some(None),
            };
            if let Some(expected) = expected.filter(|expected| *expected != previous.as_deref()) {
                let (found, expected) = (shown(previous.as_deref()), shown(expected));
                let why =
                    format!("says that {key} was {found} before revision {revision}, but it was {expected}");
                self.contradiction("previous", "watch-previous", why);
            }
        }

        // A deletion has no version, and 0 means that the store reports none.
        if event.value.is_none() || event.version == 0 {
            return;
        }
        self.promises.checked("version", 1);

        let version = event.version;
        let create = event.create_revision;
        let alive = before.filter(|before| before.value.is_some());
        let fits = match (before, alive) {
            // The key was deleted, so this event must create it.
            (Some(_), None) => is_create && (create == 0 || create == revision),
            // The key exists, so this event must be its next version.
            (_, Some(alive)) => {
                (alive.version == 0 || version == alive.version + 1)
                    && (alive.create_revision == 0 || create == 0 || create == alive.create_revision)
            }
            // This is the key's first event, which can only contradict itself.
            (None, None) => create == 0 || (create == revision) == is_create && create <= revision,
        };

        if !fits {
            let why = format!(
                "says that {key} has version {version} and create revision {create} at revision {revision}, \
                 which contradicts earlier events"
            );
            self.contradiction("version", "watch-version", why);
        }
    }

    fn contradiction(&mut self, guarantee: &'static str, anomaly: &'static str, why: String) {
        let why = format!("watch {} on {:?} {why}", self.watch, self.prefix);
        self.contradictions.push((guarantee, broken(anomaly, why, vec![])));
    }

    fn progress(&mut self, revision: Revision) {
        if self.is_cancelled {
            let why = format!("reported progress up to {revision} after it was cancelled");
            self.broken("cancel", "watch-after-cancel", why);
        }

        // A client resumes after the reported revision, so it would get events that it has seen or did not ask for.
        self.promises.checked("progress", 1);
        self.promises.chances(Guarantee::WatchProgress, 1);
        let position = self.last.max(self.from.saturating_sub(1));
        if revision < position {
            let why = format!(
                "reported progress up to {revision}, although it was already past revision {position}"
            );
            self.broken("progress", "watch-progress-behind", why);
        }

        self.start.get_or_insert(revision + 1);
        self.progress = self.progress.max(revision);
    }

    fn cancelled(&mut self, compacted: Option<Revision>) {
        self.is_cancelled = true;
        let Some(left) = compacted else { return };
        self.compacted = true;

        self.promises.checked("cancel", 1);
        self.promises.chances(Guarantee::WatchCompaction, u64::from(self.start.is_some()));

        // The compaction is a valid reason only if it removed a revision that the watch still needed.
        let next = self.next();
        if self.start.is_some() && next >= left {
            let why = format!(
                "was cancelled due to compaction, but it needed revision {next} and revisions from {left} on \
                 are available"
            );
            self.broken("cancel", "watch-cancel", why);
        }
    }

    fn closed(&mut self) {
        self.end_of_segment();
        self.is_cancelled = true;
    }

    /// Checks that the watch has delivered the last of the writes that were acknowledged before `at`.
    fn drained(&mut self, at: Nanos) {
        let (known, prefix) = (self.known, self.prefix);
        let changes = self.start.into_iter().flat_map(|start| known.between(prefix, start, Revision::MAX));
        let due: Vec<&Change> =
            changes.filter(|change| change.acknowledged.is_some_and(|ret| ret < at)).collect();
        if !due.is_empty() {
            self.promises.checked("live", 1);
            self.promises.chances(Guarantee::WatchLiveness, 1);
        }

        // Earlier changes that are missing are reported as gaps.
        let end = self.complete_until();
        let is_awaited = |change: &&Change| {
            change.revision > end && !self.delivered.contains(&(change.revision, change.key))
        };
        let awaited: Vec<&Change> = due.into_iter().filter(is_awaited).collect();
        if let Some(first) = awaited.first() {
            let why = format!(
                "watch {} on {prefix:?} stalled: on a healthy cluster, it never delivered {} acknowledged changes, \
                 beginning with {} at revision {}",
                self.watch,
                awaited.len(),
                first.key,
                first.revision
            );
            self.promises.broken("live", broken("watch-stalled", why, Vec::from_iter(first.operation)));
        }

        self.closed();
    }

    /// Returns the last revision that the watch must have delivered in full.
    fn complete_until(&self) -> Revision {
        self.progress.max(self.last)
    }

    /// Checks what the watch has delivered so far, and treats what follows as a new watch.
    fn end_of_segment(&mut self) {
        self.check_gaps();

        self.start = None;
        self.last = 0;
        self.progress = 0;
        self.delivered.clear();
        self.keys.clear();
    }

    /// Reports known changes that the watch has passed, but not delivered.
    fn check_gaps(&mut self) {
        let Some(start) = self.start else { return };
        let end = self.complete_until();

        let mut missing: BTreeMap<Revision, Vec<Change<'a>>> = BTreeMap::new();
        let mut expected = 0;
        for change in self.known.between(self.prefix, start, end) {
            expected += 1;
            if !self.delivered.contains(&(change.revision, change.key)) {
                missing.entry(change.revision).or_default().push(change.clone());
            }
        }

        self.promises.chances(Guarantee::WatchEvents, expected);
        self.promises.checked("reliable", expected);
        self.promises.checked("atomic", expected);

        for (revision, changes) in missing {
            self.missing(revision, &changes);
        }
    }

    fn missing(&mut self, revision: Revision, changes: &[Change<'a>]) {
        self.is_broken = true;

        let keys: Vec<_> = changes.iter().map(|change| change.key).collect();
        let keys = keys.join(", ");
        let source = changes.first().map(Change::source).unwrap_or_default();
        let operations = changes.iter().filter_map(|change| change.operation).collect();

        let part = self.known.between(self.prefix, revision, revision);
        let is_part = part.into_iter().any(|change| self.delivered.contains(&(revision, change.key)));
        let (guarantee, anomaly, what) = if is_part {
            ("atomic", "watch-atomic", "delivered only part of")
        } else {
            ("reliable", "watch-gap", "did not deliver")
        };

        let (watch, prefix) = (self.watch, self.prefix);
        let why = format!(
            "watch {watch} on {prefix:?} {what} revision {revision}: the change to {keys} is missing ({source})"
        );
        self.promises.broken(guarantee, broken(anomaly, why, operations));
    }
}

fn shown(value: Option<&str>) -> String {
    value.map_or("absent".to_owned(), |value| format!("{value:?}"))
}
