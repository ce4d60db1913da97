//! Replays the history from the first named revision, to learn which keys the named revisions have changed, and what
//! has happened to those keys since.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    hash::{BuildHasher, RandomState},
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::recipes::once;
use quorate_types::{Error, KeyRange, KeyValue, LeaseId, LockKey, Revision, Watch, WatchEvent, ttl_lease};

use super::{
    key_id::{KeyId, KeyIds},
    waste::Waste,
};
use crate::{Source, history::events::Events, progress::Progress, revisions::Revisions};

/// The keys are kept in memory up to this size. Beyond it, they can only be found by reading everything between the
/// lowest and the highest.
const KEYS_BYTES_MAX: usize = 8 << 20;

/// The memory that a kept key takes in addition to its length.
const KEY_OVERHEAD_BYTES: usize = 64;

/// A watch of one key costs about as much as receiving this many bytes.
const WATCH_BYTES: usize = 32 << 10;

/// How many watches of single keys run at once.
const WATCHES_MAX: usize = 16;

/// The keys that the named revisions have changed.
#[derive(Default)]
pub(super) struct Changes {
    traces: HashMap<KeyId, Trace>,
    /// The keys that an unnamed revision changed before a named one did, with the last revision before the named one.
    /// All other keys have their old values just before the first named revision.
    late_starts: BTreeMap<Bytes, Revision>,
    /// The keys. They are incomplete once `keys_bytes` exceeds [`KEYS_BYTES_MAX`].
    keys: BTreeSet<Bytes>,
    keys_bytes: usize,
    changed: Span,
    deleted: Span,
    ids: KeyIds,
    hasher: RandomState,
}

/// What has happened to a key since its old value, that is, since the named revisions last began to change it.
#[derive(Clone, Copy, Default)]
pub(super) struct Trace {
    /// A fingerprint of the state in which the last named revision left the key.
    left: u64,
    /// An unnamed revision has changed the key after the last named one.
    pub has_later_change: bool,
    /// An unnamed revision has changed the key between two named ones, and so has written its old value.
    pub is_interleaved: bool,
    pub was_lock_entry: bool,
    pub was_created_on_lease: bool,
    /// A `--once-per` record was written to the key.
    pub has_new_record: bool,
    /// The first lease of a process on which the key was put, or 0.
    first_holder: LeaseId,
    has_several_holders: bool,
}

/// The lowest and the highest of some keys.
#[derive(Default)]
struct Span(Option<(Bytes, Bytes)>);

impl Changes {
    /// Reads the changes to `keys` from the first to the last of the `named` revisions.
    pub async fn read(
        source: &Source,
        named: &Revisions,
        keys: &KeyRange,
        progress: &Progress,
    ) -> Result<Changes, Error> {
        let watch = Watch { start_revision: named.first(), ..Watch::new(keys.clone()) };
        let mut events = Events::new(source, watch);
        let mut changes = Changes::default();
        let mut changed_in_gaps = HashSet::new();

        let mut count = 0;
        while let Some(part) = events.next_until(named.last()).await? {
            count += part.events.len();
            progress.print(&format!("{count} changes read"), false);

            let is_named = named.contains(part.revision);
            for event in part.events {
                let id = changes.ids.of(&event.kv.key);
                if !is_named {
                    changed_in_gaps.insert(id);
                    changes.add_unnamed(id, &event);
                    continue;
                }

                if !changed_in_gaps.is_empty() && changed_in_gaps.remove(&id) {
                    changes.late_starts.insert(Bytes::copy_from_slice(&event.kv.key), part.revision - 1);
                }
                changes.add_named(id, &event);
            }
        }
        Ok(changes)
    }

    /// Adds the changes after the last named revision, up to the revision `now`. One watch reads them for all keys, unless
    /// the keys between them are so busy that a watch for each is cheaper.
    pub async fn read_later(
        &mut self,
        source: &Source,
        named: &Revisions,
        now: Revision,
        progress: &Progress,
    ) -> Result<(), Error> {
        let Some(keys) = self.span().filter(|_| now > named.last()) else { return Ok(()) };
        let mut events = Events::new(source, Watch { start_revision: named.last() + 1, ..Watch::new(keys) });
        let mut waste = Waste::new(self.keys(), WATCH_BYTES);

        while let Some(part) = events.next_until(now).await? {
            progress.print(
                &format!("{} of {} later revisions read", part.revision - named.last(), now - named.last()),
                false,
            );
            for event in part.events {
                let id = self.ids.of(&event.kv.key);
                if !self.traces.contains_key(&id) {
                    waste.add(&event.kv);
                }
                self.add_unnamed(id, &event);
            }

            if waste.is_excessive() && events.position() <= now {
                let from = events.position();
                drop(events);
                return self.read_each_key(source, from, now, progress).await;
            }
        }
        Ok(())
    }

    /// Adds each key's changes in the revisions `from..=now`. Adding a change twice does no harm.
    async fn read_each_key(
        &mut self,
        source: &Source,
        from: Revision,
        now: Revision,
        progress: &Progress,
    ) -> Result<(), Error> {
        let follow = async |key: &Bytes| {
            let mut trace = self.trace(key).unwrap_or_default();
            let watch = Watch { start_revision: from, ..Watch::new(KeyRange::key(key.clone())) };
            let mut events = Events::new(source, watch);
            while let Some(part) = events.next_until(now).await? {
                part.events.iter().for_each(|event| trace.add_unnamed(event));
            }
            Ok::<_, Error>((self.ids.of(key), trace))
        };

        let mut traces = Vec::new();
        let mut followed = stream::iter(&self.keys).map(&follow).buffer_unordered(WATCHES_MAX);
        while let Some(trace) = followed.try_next().await? {
            traces.push(trace);
            progress
                .print(&format!("later changes of {} of {} keys read", traces.len(), self.count()), false);
        }
        drop(followed);

        self.traces.extend(traces);
        Ok(())
    }

    fn add_named(&mut self, id: KeyId, event: &WatchEvent) {
        let left = self.fingerprint((!event.deleted).then_some(&event.kv));
        let trace = self.traces.entry(id).or_default();
        if trace.has_later_change {
            *trace = Trace { is_interleaved: true, ..Trace::default() };
        }
        trace.left = left;
        trace.add(event);

        let key = &event.kv.key;
        if self.keys_bytes <= KEYS_BYTES_MAX && self.keys.insert(Bytes::copy_from_slice(key)) {
            self.keys_bytes += KEY_OVERHEAD_BYTES + key.len();
        }
        if event.deleted {
            self.deleted.add(key);
        }
        self.changed.add(key);
    }

    fn add_unnamed(&mut self, id: KeyId, event: &WatchEvent) {
        if let Some(trace) = self.traces.get_mut(&id) {
            trace.add_unnamed(event);
        }
    }

    fn fingerprint(&self, pair: Option<&KeyValue>) -> u64 {
        pair.map_or(0, |pair| self.hasher.hash_one((&pair.value[..], pair.lease)))
    }

    /// Returns the number of keys.
    pub fn count(&self) -> u64 {
        self.traces.len() as u64
    }

    /// Returns `None` if the named revisions have not changed the key.
    pub fn trace(&self, key: &[u8]) -> Option<Trace> {
        self.traces.get(&self.ids.of(key)).copied()
    }

    /// Whether the last named revision left a key with the value and lease of `pair`, or missing if that is `None`.
    pub fn was_left_as(&self, trace: Trace, pair: Option<&KeyValue>) -> bool {
        trace.left == self.fingerprint(pair)
    }

    /// Returns the keys whose old values must be read at a revision of their own, with that revision.
    pub fn late_starts(&self) -> &BTreeMap<Bytes, Revision> {
        &self.late_starts
    }

    /// Returns the keys, unless they were too many to keep.
    pub fn keys(&self) -> Option<&BTreeSet<Bytes>> {
        (self.keys_bytes <= KEYS_BYTES_MAX).then_some(&self.keys)
    }

    /// Returns the lowest and the highest key, if there are any.
    pub fn bounds(&self) -> Option<&(Bytes, Bytes)> {
        self.changed.0.as_ref()
    }

    /// Returns one range that contains all keys, if there are any.
    pub fn span(&self) -> Option<KeyRange> {
        self.changed.range()
    }

    /// Returns a range that contains all keys that the named revisions have deleted, if there are any.
    pub fn deleted(&self) -> Option<KeyRange> {
        self.deleted.range()
    }
}

impl Trace {
    fn add_unnamed(&mut self, event: &WatchEvent) {
        self.has_later_change = true;
        self.add(event);
    }

    fn add(&mut self, WatchEvent { deleted, kv, .. }: &WatchEvent) {
        if !deleted {
            self.was_lock_entry |= LockKey::of_entry(kv).is_some();
            self.was_created_on_lease |= kv.version == 1 && kv.lease != 0;
            self.has_new_record |= once::is_record(&kv.key, &kv.value);
        }

        // The lease of a `put --ttl` belongs to the key, and not to a process.
        if !deleted && kv.lease != 0 && !ttl_lease::belongs_to(kv.lease, &kv.key) {
            if self.first_holder == 0 {
                self.first_holder = kv.lease;
            }
            self.has_several_holders |= kv.lease != self.first_holder;
        }
    }

    /// Whether a process has put the key on another lease than this one, even if the key has left that lease since.
    pub fn was_taken_from(&self, lease: LeaseId) -> bool {
        self.has_several_holders || ![0, lease].contains(&self.first_holder)
    }
}

impl Span {
    fn add(&mut self, key: &Bytes) {
        let (lowest, highest) = self.0.get_or_insert_with(|| (key.clone(), key.clone()));
        if key < lowest {
            *lowest = key.clone();
        } else if key > highest {
            *highest = key.clone();
        }
    }

    fn range(&self) -> Option<KeyRange> {
        let (lowest, highest) = self.0.clone()?;
        Some(KeyRange::interval(lowest, KeyRange::key(highest).end))
    }
}
