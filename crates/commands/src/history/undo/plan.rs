//! Decides what happens to each key.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::try_join, stream};
use quorate_client::{api::KvApi, recipes::once};
use quorate_types::{Consistency, Error, KeyRange, KeyValue, LockKey, Range, Revision};

use super::{
    changes::{Changes, Trace},
    pairs::Pairs,
    report::Report,
    steps::{Action, Step, StepWriter, Steps},
    waste::Waste,
};
use crate::{Context, Failure, Source};

/// The number of keys between two reports of progress.
const PROGRESS_KEYS: u64 = 1024;

/// Up to this many keys are read one by one from the start, because even the first chunk of a scan would cost more.
const SINGLE_KEYS_MAX: u64 = 64;

/// The two gets for one key cost about as much as receiving this many bytes.
const GETS_BYTES: usize = 4 << 10;

/// How many keys are read at once.
const READS_MAX: usize = 32;

/// A key that the named revisions have changed.
pub(super) struct Versions {
    pub key: Bytes,
    /// The pair that the named revisions have replaced.
    pub old: Option<KeyValue>,
    pub now: Option<KeyValue>,
    pub trace: Trace,
}

/// Compares the changed keys at the revision `start`, which precedes the named ones, and at the revision `now`. A key
/// that needs nothing gets no step.
pub(super) async fn plan(
    context: &Context<'_>,
    changes: &Changes,
    start: Revision,
    now: Revision,
    report: &mut Report<'_>,
) -> Result<Steps, Failure> {
    let steps = StepWriter::new();
    let mut planner = Planner { context, changes, start, now, report, steps, compared: 0, planned: 0 };

    let unread = match changes.span() {
        Some(span) if changes.count() > SINGLE_KEYS_MAX || changes.keys().is_none() => {
            planner.scan(span).await?
        }
        span => span,
    };
    if let (Some(unread), Some(keys)) = (unread, changes.keys()) {
        planner.read_each(keys.range(unread.start..)).await?;
    }

    planner.report.unchanged = changes.count() - planner.planned;
    planner.steps.finish()
}

/// Turns the changed keys into steps, in key order.
struct Planner<'a, 'c, 'p> {
    context: &'a Context<'c>,
    changes: &'a Changes,
    start: Revision,
    now: Revision,
    report: &'a mut Report<'p>,
    steps: StepWriter,
    compared: u64,
    /// The number of keys that have a step.
    planned: u64,
}

impl Planner<'_, '_, '_> {
    /// Scans `span` at both revisions. Returns the rest of it if it has too many other keys.
    async fn scan(&mut self, span: KeyRange) -> Result<Option<KeyRange>, Failure> {
        let Planner { context, changes, .. } = *self;
        let mut scans = [self.start, self.now].map(|revision| Pairs::new(&span, revision));
        let mut late_starts = changes.late_starts().iter().peekable();
        let mut waste = Waste::new(changes.keys(), GETS_BYTES);

        loop {
            for scan in &mut scans {
                scan.fill(context).await?;
            }
            let next_late = late_starts.peek().map(|(key, _)| *key);
            let Some(key) = scans.iter().filter_map(Pairs::key).chain(next_late).min().cloned() else {
                return Ok(None);
            };
            if waste.is_excessive() {
                return Ok(Some(KeyRange { start: key, ..span }));
            }

            let [mut old, now] = scans.each_mut().map(|scan| scan.take(&key));
            if let Some((_, revision)) = late_starts.next_if(|(late, _)| **late == key) {
                old = read_key(&context.source(), &key, *revision).await?;
            }

            match changes.trace(&key) {
                Some(trace) => self.add(&Versions { key, old, now, trace })?,
                None => old.iter().chain(&now).for_each(|pair| waste.add(pair)),
            }
            self.count_compared();
        }
    }

    /// Reads each of `keys` at both revisions.
    async fn read_each(&mut self, keys: impl Iterator<Item = &Bytes>) -> Result<(), Failure> {
        let Planner { context, changes, start, now, .. } = *self;
        let source = &context.source();
        let read = async |key: &Bytes| {
            let start = changes.late_starts().get(key).copied().unwrap_or(start);
            let (old, now) = try_join(read_key(source, key, start), read_key(source, key, now)).await?;
            Ok::<_, Error>(Versions {
                key: key.clone(),
                old,
                now,
                trace: changes.trace(key).unwrap_or_default(),
            })
        };

        let mut reads = stream::iter(keys).map(&read).buffered(READS_MAX);
        while let Some(versions) = reads.try_next().await? {
            self.add(&versions)?;
            self.count_compared();
        }
        Ok(())
    }

    fn add(&mut self, versions: &Versions) -> Result<(), Failure> {
        let actions = versions.decide(self.changes);
        self.planned += u64::from(!actions.is_empty());
        for action in actions {
            self.steps.push(&versions.step(*action, self.report.is_dry_run))?;
        }
        Ok(())
    }

    fn count_compared(&mut self) {
        self.compared += 1;
        if self.compared.is_multiple_of(PROGRESS_KEYS) {
            self.report.progress(format_args!("{} keys compared", self.compared));
        }
    }
}

/// Reads a key at a revision, where 0 means the latest.
pub(super) async fn read_key(
    source: &Source,
    key: &Bytes,
    revision: Revision,
) -> Result<Option<KeyValue>, Error> {
    let range = Range { revision, ..Range::new(KeyRange::key(key.clone())) };
    let mut answer = source.client.range_with(range, Consistency::default(), source.options.clone()).await?;
    Ok(answer.result.kvs.pop())
}

impl Versions {
    pub fn decide(&self, changes: &Changes) -> &'static [Action] {
        let Versions { old, now, trace, .. } = self;
        let has_old_value = contents(now) == contents(old) || changes.was_left_as(*trace, old.as_ref());
        if has_old_value && !trace.is_interleaved {
            return &[];
        }

        // These come before conflicts, because naming more revisions would not change them.
        if self.is_lock_entry() {
            return &[Action::LeaveLockEntry];
        }
        if self.would_rewind_record() {
            return &[Action::LeaveRecord];
        }
        if self.belongs_to_later_lease() {
            return &[Action::LeaveOnLease];
        }
        if trace.has_later_change || has_old_value {
            return &[Action::Conflict];
        }

        // An interleaved key returns to what the unnamed revision wrote. That revision is in the way of the earlier ones.
        match (old, trace.is_interleaved) {
            (Some(_), false) => &[Action::Restore],
            (None, false) => &[Action::Delete],
            (Some(_), true) => &[Action::Restore, Action::Conflict],
            (None, true) => &[Action::Delete, Action::Conflict],
        }
    }

    fn is_lock_entry(&self) -> bool {
        self.trace.was_lock_entry
            || LockKey::decode(&self.key).is_some()
            || self.old.as_ref().is_some_and(|old| LockKey::of_entry(old).is_some())
    }

    /// An older record would make its job run again. So a record is restored only if it is missing, and was the last one.
    fn would_rewind_record(&self) -> bool {
        let was_record = self.old.as_ref().is_some_and(|old| once::is_record(&old.key, &old.value));
        self.trace.has_new_record || (was_record && self.now.is_some())
    }

    /// Whether a process may have claimed the key with its lease, as a leader or a registered service does. That process
    /// would not notice that it has lost the key.
    fn belongs_to_later_lease(&self) -> bool {
        let leased = self.now.as_ref().filter(|now| now.lease != 0);
        match &self.old {
            None => self.trace.was_created_on_lease || leased.is_some(),
            Some(old) if old.lease == 0 => {
                leased.is_some_and(|now| now.create_revision != old.create_revision)
            }
            Some(old) => self.trace.was_created_on_lease || self.trace.was_taken_from(old.lease),
        }
    }

    pub fn step(&self, action: Action, is_dry_run: bool) -> Step {
        let (old, now) = (self.old.as_ref(), self.now.as_ref());
        Step {
            key: self.key.clone(),
            action: action.into(),
            value: old.map(|old| old.value.clone()),
            lease: old.map_or(0, |old| old.lease),
            mod_revision: now.map_or(0, |now| now.mod_revision),
            current_value: now.filter(|_| is_dry_run).map(|now| now.value.clone()),
        }
    }
}

fn contents(pair: &Option<KeyValue>) -> Option<(&Bytes, u64)> {
    pair.as_ref().map(|pair| (&pair.value, pair.lease))
}
