//! The state that the single writer shares with all readers: the engine, plus the index and head under one
//! lock.
//!
//! Readers hold the lock only briefly. [`Walk`] resolves keys in chunks at a fixed revision, and records are
//! read without the lock. This is consistent for two reasons: records never change, and compaction removes
//! only records that are not visible at any readable revision. A reader whose revision is compacted in the
//! meantime notices this and returns [`ReadError::Compacted`].

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::AtomicBool},
    vec,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_types::{KeyRange, LeaseId, LogId, Revision, mutant::Mutant};

use super::{
    Corruption, Membership, ReadError, View,
    apply::budget::value_sizes::ValueSizes,
    auth::rules::Facts,
    commit,
    compaction::Progress,
    format::{
        block::{Record, RecordId, RecordMeta, RecordReader},
        digest::SetDigest,
        head::{self, Head},
    },
    index::{Deleted, Index, build, cache::RecordCache, tree::Order},
    leases::{Leases, journal::Journal},
    read::{
        counts::{self, Checkpoints},
        history::outline::Outlines,
        holds::Holds,
        noted_times::NotedTimes,
    },
    times::RevisionTimes,
};
use crate::storage::Engine;

/// The maximum number of index keys visited each time the lock is taken. Visiting this many takes about 100 µs at
/// most.
pub(crate) const CHUNK_KEYS: usize = 1024;

/// The size of a walk's first chunk. Later ones grow, so a reader that stops after a few keys pays for few.
const FIRST_CHUNK_KEYS: usize = 16;

/// A chunk of long keys ends at this size.
const CHUNK_BYTES: usize = 256 << 10;

/// How many repeated compactions are remembered. Their callers ask right after they are applied, so the oldest
/// ones are forgotten.
const REPEATED_COMPACTIONS_MAX: usize = 256;

/// The committed state in memory. A commit changes all of it under one lock, except that a large one adds its
/// records to the index beforehand. Readers do not see them, because they read at the head's revision or below.
#[derive(Default)]
pub(crate) struct Published {
    pub index: Index,
    /// Newest records of recently used keys. Always consistent with the index.
    pub cache: RecordCache,
    pub head: Head,
    /// The number of keys that exist at the head's revision.
    pub keys: u64,
    pub membership: Option<Membership>,
    pub leases: Leases,
    pub times: RevisionTimes,
    /// The digest of all records ever added to the engine.
    pub added: SetDigest,
    pub holds: Holds,
    /// The log indexes of recent compactions to the revision that was already the compact revision. They are
    /// neither stored nor replicated, and `apply` never reads them.
    pub repeated_compactions: VecDeque<u64>,
}

impl Published {
    pub fn remember_repeated_compactions(&mut self, indexes: Vec<u64>) {
        self.repeated_compactions.extend(indexes);
        let excess = self.repeated_compactions.len().saturating_sub(REPEATED_COMPACTIONS_MAX);
        self.repeated_compactions.drain(..excess);
    }

    pub fn view(&self) -> View {
        View {
            revision: self.head.revision,
            compact_revision: self.head.compact_revision,
            applied: self.head.applied,
            keys: self.keys,
        }
    }

    /// Returns the newest record of a key, or `None` if the key does not exist.
    pub fn newest(&self, key: &[u8]) -> Option<RecordMeta> {
        match self.cache.get(key) {
            Some(record) => Some(record.meta),
            None => self.index.newest(key),
        }
    }

    /// Resolves a requested revision (0 means the newest), and returns it with the view.
    pub fn resolve(&self, requested: Revision) -> Result<(Revision, View), ReadError> {
        let view = self.view();
        if requested > view.revision {
            return Err(ReadError::FutureRevision { requested, current: view.revision });
        }
        let revision = if requested == 0 { view.revision } else { requested };
        self.check_readable(revision)?;
        Ok((revision, view))
    }

    /// Fails if a revision is compacted, and no hold has kept its records.
    pub fn check_held_or_readable(&self, revision: Revision) -> Result<(), ReadError> {
        if self.holds.protects(revision) { Ok(()) } else { self.check_readable(revision) }
    }

    /// Fails if a revision is compacted.
    pub fn check_readable(&self, requested: Revision) -> Result<(), ReadError> {
        let compacted = self.head.compact_revision;
        if requested < compacted { Err(ReadError::Compacted { requested, compacted }) } else { Ok(()) }
    }
}

impl Facts for Published {
    fn leases(&self) -> &Leases {
        &self.leases
    }

    fn next_key_of(&self, lease: LeaseId, from: &[u8]) -> Option<Bytes> {
        self.index.leased.keys_from(lease, from).next()
    }
}

/// A key that exists at the revision being read, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundKey {
    pub key: Bytes,
    pub meta: RecordMeta,
    /// The index of the record in the apply batch that wrote it; `None` if it is committed.
    pub change: Option<usize>,
}

impl FoundKey {
    pub fn committed(key: Bytes, meta: RecordMeta) -> FoundKey {
        FoundKey { key, meta, change: None }
    }
}

/// The version of a key that is visible at some revision.
pub(crate) struct KeyVersion {
    pub meta: RecordMeta,
    /// Set if the record was cached.
    record: Option<Record>,
    /// Whether this was the newest version of the key when it was looked up.
    newest: bool,
}

/// One instance of the state. An instance replaced by a snapshot stays alive until the last reader drops it.
pub(crate) struct Core {
    pub engine: Arc<dyn Engine>,
    pub published: RwLock<Published>,
    /// The progress of compaction. While it is locked, no compaction step runs and no new snapshot can be
    /// pinned.
    pub progress: Mutex<Progress>,
    /// Lets reads of the history skip other keys. Lock order: `progress`, this one, and then `published`.
    pub outlines: Mutex<Outlines>,
    /// Lets later pages of a listing reuse the count of the first. No other lock is taken while this one is held.
    pub checkpoints: Mutex<Checkpoints>,
    /// Lets an estimate skip the values that an earlier one has read. No other lock is taken while this one is held.
    pub value_sizes: Mutex<ValueSizes>,
}

impl Core {
    /// Loads the state from the engine, along with the lease journal that the writer appends to. Scans all
    /// records to build the index, and tells `on_progress` the percentage that is done.
    pub fn open(engine: Arc<dyn Engine>, on_progress: &dyn Fn(u64)) -> Result<(Core, Journal), Corruption> {
        let (head, content) = Head::load(&*engine)?;
        commit::discard_interrupted(&*engine, &head)?;

        let membership = head::load_membership(&*engine)?;
        let head = if Mutant::AppliedTwice.is_on() { one_entry_earlier(head) } else { head };
        let progress = Progress::load(&*engine)?;

        // A state of the first release does not say how many records it has.
        let written = content.map(|content| content.added.count.wrapping_sub(progress.removed.count));
        let percent = |records: u64| (100 * records).checked_div(written.unwrap_or(0)).unwrap_or(0);
        let (index, found) =
            build::from_engine(&*engine, head.revision, &|records| on_progress(percent(records)))?;

        let added = found.plus(progress.removed);
        if let Some(content) = content
            && content.added != added
        {
            return Err(Corruption::Damaged(format!(
                "found {} records instead of the {} that were written",
                found.count,
                written.unwrap_or(0)
            )));
        }

        let (journal, leases) = Journal::load(&*engine)?;
        if content.is_some_and(|content| content.journal != journal.last_checksum) {
            return Err(Corruption::Damaged("the lease journal is truncated".to_owned()));
        }

        let (cache, holds, keys) = (RecordCache::default(), Holds::default(), index.live());
        let times = RevisionTimes::load(&*engine)?;
        let published = RwLock::new(Published {
            index,
            cache,
            head,
            keys,
            membership,
            leases,
            times,
            added,
            holds,
            repeated_compactions: VecDeque::new(),
        });
        let progress = Mutex::new(progress);
        let core = Core {
            engine,
            published,
            progress,
            outlines: Mutex::default(),
            checkpoints: Mutex::default(),
            value_sizes: Mutex::default(),
        };
        Ok((core, journal))
    }

    /// Returns the version of a key at a revision, or `None` if the key did not exist then.
    pub fn find(&self, key: &[u8], revision: Revision) -> Result<Option<KeyVersion>, ReadError> {
        let published = self.published.read();
        published.check_readable(revision)?;
        if let Some(newest) = published.cache.get(key).filter(|newest| newest.meta.main <= revision) {
            return Ok(Some(KeyVersion { meta: newest.meta, record: Some(newest.clone()), newest: true }));
        }
        let newest = revision == published.head.revision;
        Ok(published.index.at(key, revision).map(|meta| KeyVersion { meta, record: None, newest }))
    }

    /// Reads the record of a version that [`Core::find`] returned for `revision`. The newest record of a key
    /// is added to the cache, unless the lock is contended: a read should not wait just to fill the cache.
    pub fn load(&self, version: KeyVersion, revision: Revision) -> Result<Record, ReadError> {
        let KeyVersion { meta, record, newest } = version;
        if let Some(record) = record {
            return Ok(record);
        }
        let record = self.stored(&mut RecordReader::new(&*self.engine), meta.id(), revision)?;
        if newest
            && let Some(copy) = RecordCache::copy(&record)
            && let Some(mut published) = self.published.try_write()
            && let Some(slot) = published.index.slot_of(&record.key, meta.id())
        {
            published.cache.set(&record.key, Some(copy), slot);
        }
        Ok(record)
    }

    /// Reads the committed record for a key found at `revision`, trying the cache before the engine.
    pub fn record(
        &self,
        reader: &mut RecordReader,
        found: &FoundKey,
        revision: Revision,
    ) -> Result<Record, ReadError> {
        let id = found.meta.id();
        self.cached(&found.key, id).map_or_else(|| self.stored(reader, id, revision), Ok)
    }

    /// Returns a record of a key if it is in the cache.
    pub fn cached(&self, key: &[u8], id: RecordId) -> Option<Record> {
        self.published.read().cache.get(key).filter(|record| record.meta.id() == id).cloned()
    }

    /// Reads a record from the engine. The record must be visible at `revision`.
    pub fn stored(
        &self,
        reader: &mut RecordReader,
        id: RecordId,
        revision: Revision,
    ) -> Result<Record, ReadError> {
        if let Some(record) = reader.find(id)? {
            return Ok(record);
        }
        self.published.read().check_readable(revision)?;
        Err(Corruption::Damaged(format!("record {}.{} is missing", id.main, id.sub)).into())
    }
}

/// Steps the applied position back, for [`Mutant::AppliedTwice`].
fn one_entry_earlier(head: Head) -> Head {
    let before = |at: LogId| Some(LogId { index: at.index.checked_sub(1)?, ..at });
    Head { applied: head.applied.and_then(before), ..head }
}

/// Iterates in order over a key range as of a given revision. Looks up the keys one chunk
/// at a time.
pub(crate) struct Walk<'a> {
    core: &'a Core,
    keys: &'a KeyRange,
    revision: Revision,
    /// The number of changes of the next revision that the walk sees too.
    changes: u32,
    order: Order,
    after: Option<Bytes>,
    chunk: vec::IntoIter<FoundKey>,
    /// The number of keys to visit for the next chunk.
    chunk_keys: usize,
    /// Whether `chunk` is the last one.
    done: bool,
    /// Whether the walk may read a compacted revision that is held. Never set when applying a command,
    /// because holds differ between members.
    uses_holds: bool,
}

impl<'a> Walk<'a> {
    /// Starts after the key `after`, or at the start of the range.
    pub fn new(core: &'a Core, keys: &'a KeyRange, revision: Revision, after: Option<Bytes>) -> Self {
        Walk {
            core,
            keys,
            revision,
            changes: 0,
            order: Order::Ascending,
            after,
            chunk: Vec::new().into_iter(),
            chunk_keys: FIRST_CHUNK_KEYS,
            done: false,
            uses_holds: false,
        }
    }

    pub fn in_order(self, order: Order) -> Self {
        Walk { order, ..self }
    }

    /// Walks over the keys as a transaction saw them after it had made this many changes to the revision.
    pub fn after_changes(self, changes: u32) -> Self {
        Walk { changes, ..self }
    }

    /// Lets the walk continue after a compaction for as long as the revision is held.
    pub fn while_held(self) -> Self {
        Walk { uses_holds: true, ..self }
    }

    fn check_readable(&self, published: &Published) -> Result<(), ReadError> {
        match self.uses_holds {
            true => published.check_held_or_readable(self.revision),
            false => published.check_readable(self.revision),
        }
    }

    /// Returns the first change that the walk does not see.
    fn end(&self) -> RecordId {
        RecordId { sub: self.changes, ..RecordId::after(self.revision) }
    }

    /// Counts all keys of the walk's range, wherever the walk stands. `check` can end a count that takes long.
    pub fn count_all(&self, check: &dyn Fn() -> Result<(), ReadError>) -> Result<u64, ReadError> {
        counts::count(&self.core.checkpoints, self.keys, self.end(), |keys| {
            check()?;
            let published = self.core.published.read();
            self.check_readable(&published)?;

            let (count, next) = published.index.count_before(keys, self.end(), CHUNK_KEYS);
            Ok((count, next.map(Bytes::copy_from_slice)))
        })
    }

    /// Visits up to [`CHUNK_KEYS`] keys under the lock. They are copied into one shared buffer.
    fn visit(&mut self) -> Result<Vec<FoundKey>, ReadError> {
        if let (Some(key), None, 0) = (self.keys.single(), &self.after, self.changes) {
            self.done = true;
            let published = self.core.published.read();
            self.check_readable(&published)?;
            let meta = published.index.at(key, self.revision);
            return Ok(meta.map(|meta| FoundKey::committed(key.clone(), meta)).into_iter().collect());
        }
        let (mut buffer, mut found) = (Vec::new(), Vec::new());
        let (mut visited, mut last) = (0, &[][..]);
        let published = self.core.published.read();
        self.check_readable(&published)?;
        let deleted = if self.revision >= published.index.revision {
            Deleted::Skip
        } else {
            Deleted::Since(self.revision + 1)
        };
        let (after, end) = (self.after.as_deref(), self.end());
        self.done = true;
        for (key, meta) in published.index.range_before(self.keys, after, end, deleted, self.order) {
            if visited == self.chunk_keys || buffer.len() >= CHUNK_BYTES {
                self.done = false;
                break;
            }
            visited += 1;
            last = key;
            if let Some(meta) = meta.filter(|meta| !meta.tombstone) {
                let start = buffer.len();
                buffer.extend_from_slice(key);
                found.push((start..buffer.len(), meta));
            }
        }
        self.after = Some(Bytes::copy_from_slice(last));
        self.chunk_keys = CHUNK_KEYS.min(4 * self.chunk_keys);
        drop(published);
        let buffer = Bytes::from(buffer);
        Ok(found.into_iter().map(|(span, meta)| FoundKey::committed(buffer.slice(span), meta)).collect())
    }
}

impl Iterator for Walk<'_> {
    type Item = Result<FoundKey, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.chunk.as_slice().is_empty() && !self.done {
            match self.visit() {
                Ok(chunk) => self.chunk = chunk.into_iter(),
                Err(error) => return Some(Err(error)),
            }
        }
        self.chunk.next().map(Ok)
    }
}

/// The current state, shared by all handles. Installing a snapshot replaces it as a whole.
pub(crate) struct SharedCore {
    pub core: RwLock<Arc<Core>>,
    /// Whether authentication is enabled. It spares readers the locks while it is not. It changes under the lock
    /// that publishes the state, so whoever has seen a state finds the flag at least as new.
    pub is_auth_enabled: AtomicBool,
    pub noted_times: Mutex<NotedTimes>,
}

impl SharedCore {
    pub fn core(&self) -> Arc<Core> {
        self.core.read().clone()
    }
}
