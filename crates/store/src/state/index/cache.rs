//! A cache of the newest records of recently used keys. Most reads ask for such a record. The cache
//! finds it by hash and saves one walk through the index and another through the engine.
//!
//! A cached record is always the newest change to its key in the index, because the cache and the index are
//! updated under the same lock. The cache is set-associative and bounded both in records and in bytes. A key
//! belongs to one set; a full set evicts its records round-robin. The cache is never iterated, so no answer
//! depends on the hash function.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Hint, Slot};
use crate::state::format::block::Record;

/// The maximum size of all cached records unless it is set, in bytes as [`cost`] counts them.
const BYTES_MAX: usize = 32 << 20;
/// Memory that a record takes in addition to its key and value.
const RECORD_OVERHEAD_BYTES: usize = 176;
/// The size of the largest record that is cached. A larger one would evict many others.
const RECORD_BYTES_MAX: usize = 512 << 10;

/// Records per set, chosen so that a set fits in one CPU cache line.
const WAYS: usize = 4;
/// The bounds on the number of sets, which doubles as the cache fills. Readers wait meanwhile, for some tens of
/// milliseconds the last time.
const SETS_MIN: usize = 1 << 12;
const SETS_MAX: usize = 1 << 20;

pub(crate) struct RecordCache {
    sets: Box<[Set]>,
    records: usize,
    bytes: usize,
    pub bytes_max: usize,
    /// The last set that was evicted to free memory.
    last_evicted: usize,
}

#[derive(Default)]
#[repr(align(64))]
struct Set {
    /// Partial key hashes, which avoid most full key comparisons.
    tags: [u32; WAYS],
    records: [Option<Box<CachedRecord>>; WAYS],
    /// The position in `records` that was evicted last.
    last_evicted: u8,
}

struct CachedRecord {
    record: Record,
    /// The slot of the key's history in the index.
    slot: Slot,
}

impl Default for RecordCache {
    fn default() -> RecordCache {
        RecordCache {
            sets: empty_sets(SETS_MIN),
            records: 0,
            bytes: 0,
            bytes_max: BYTES_MAX,
            last_evicted: 0,
        }
    }
}

impl RecordCache {
    /// Returns the newest record of a key, if it is cached.
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.find(key).map(|cached| &cached.record)
    }

    /// Returns where the index holds the history of a key, if the key's newest record is cached.
    pub fn hint(&self, key: &[u8]) -> Option<Hint> {
        self.find(key).map(|cached| Hint { slot: cached.slot, newest: cached.record.meta.id() })
    }

    fn find(&self, key: &[u8]) -> Option<&CachedRecord> {
        let (set, tag) = self.locate(key);
        let set = &self.sets[set];
        set.records[set.find(tag, key)?].as_deref()
    }

    /// Copies a record for the cache. The copy is necessary because key and value are slices that
    /// would keep a whole block or command in memory. Returns `None` for tombstones and for records
    /// that are too large.
    pub fn copy(record: &Record) -> Option<Record> {
        let Record { meta, key, value } = record;
        if meta.tombstone || cost(record) > RECORD_BYTES_MAX {
            return None;
        }
        let buffer = Bytes::from([&key[..], &value[..]].concat());
        Some(Record { meta: *meta, key: buffer.slice(..key.len()), value: buffer.slice(key.len()..) })
    }

    /// Updates the cache after a change to a key. `copy` is the result of [`RecordCache::copy`]; `None`
    /// removes the key. `slot` is where the index holds the key's history.
    pub fn set(&mut self, key: &[u8], copy: Option<Record>, slot: Slot) {
        let (at, tag) = self.locate(key);
        let set = &mut self.sets[at];
        let way = match (set.find(tag, key), &copy) {
            (Some(way), _) => way,
            (None, Some(_)) => set.free_way(),
            (None, None) => return,
        };
        self.bytes += copy.as_ref().map_or(0, cost);
        set.tags[way] = tag;
        let cached = copy.map(|record| Box::new(CachedRecord { record, slot }));
        let replaced = std::mem::replace(&mut set.records[way], cached);
        self.records =
            self.records + usize::from(set.records[way].is_some()) - usize::from(replaced.is_some());
        self.bytes -= replaced.map_or(0, |replaced| cost(&replaced.record));
        while self.bytes > self.bytes_max && self.records > WAYS {
            self.evict_next_set(at);
        }
        if self.records > self.sets.len() && self.sets.len() < SETS_MAX {
            self.grow();
        }
    }

    /// Splits each set in two.
    fn grow(&mut self) {
        let count = self.sets.len() * 2;
        for set in std::mem::replace(&mut self.sets, empty_sets(count)) {
            for (way, (tag, record)) in set.tags.into_iter().zip(set.records).enumerate() {
                if record.is_some() {
                    let half = &mut self.sets[tag as usize % count];
                    (half.tags[way], half.records[way]) = (tag, record);
                }
            }
        }
    }

    /// Returns the set that a key belongs to, and the key's tag.
    fn locate(&self, key: &[u8]) -> (usize, u32) {
        let tag = xxh3_64(key) as u32;
        (tag as usize & (self.sets.len() - 1), tag)
    }

    /// Evicts the next set in round-robin order, unless it is `except`, which was just filled.
    fn evict_next_set(&mut self, except: usize) {
        self.last_evicted = (self.last_evicted + 1) % self.sets.len();
        if self.last_evicted != except {
            let evicted = std::mem::take(&mut self.sets[self.last_evicted]);
            self.records -= evicted.records.iter().flatten().count();
            self.bytes -= evicted.records.iter().flatten().map(|cached| cost(&cached.record)).sum::<usize>();
        }
    }
}

impl Set {
    fn find(&self, tag: u32, key: &[u8]) -> Option<usize> {
        (0..WAYS).find(|way| {
            self.tags[*way] == tag
                && self.records[*way].as_ref().is_some_and(|cached| cached.record.key == key)
        })
    }

    /// Returns an empty way, or the next one to evict.
    fn free_way(&mut self) -> usize {
        if let Some(free) = self.records.iter().position(Option::is_none) {
            return free;
        }
        self.last_evicted = (self.last_evicted + 1) % WAYS as u8;
        self.last_evicted.into()
    }
}

fn empty_sets(count: usize) -> Box<[Set]> {
    (0..count).map(|_| Set::default()).collect()
}

/// Returns the memory that a cached record takes, in bytes.
fn cost(record: &Record) -> usize {
    RECORD_OVERHEAD_BYTES + record.key.len() + record.value.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::format::block::{RecordId, RecordMeta};

    fn record(key: &str, main: u64, value: usize) -> Record {
        let meta =
            RecordMeta { main, sub: 0, create: main, modified: main, version: 1, lease: 0, tombstone: false };
        Record { meta, key: Bytes::copy_from_slice(key.as_bytes()), value: vec![7; value].into() }
    }

    fn add(cache: &mut RecordCache, record: &Record) {
        let slot = crate::state::index::Index::default().insert(&record.key, record.meta, None);
        cache.set(&record.key, RecordCache::copy(record), slot);
    }

    fn count_and_bytes(cache: &RecordCache) -> (usize, usize) {
        let all = || cache.sets.iter().flat_map(|set| set.records.iter().flatten());
        (all().count(), all().map(|cached| cost(&cached.record)).sum())
    }

    #[test]
    fn a_set_fits_in_one_cache_line() {
        assert_eq!(size_of::<Set>(), 64);
    }

    #[test]
    fn a_new_record_replaces_the_old_one() {
        let mut cache = RecordCache::default();
        for newest in [record("k", 1, 10), record("k", 2, 20)] {
            add(&mut cache, &newest);
            assert_eq!(cache.get(b"k"), Some(&newest));
        }
        assert_eq!(
            (cache.bytes, count_and_bytes(&cache)),
            (RECORD_OVERHEAD_BYTES + 21, (1, RECORD_OVERHEAD_BYTES + 21))
        );
        assert_eq!(cache.get(b"other"), None);
    }

    #[test]
    fn a_deleted_or_oversized_record_is_removed() {
        let mut cache = RecordCache::default();
        let deleted =
            Record { meta: RecordMeta::tombstone(RecordId { main: 2, sub: 0 }), ..record("k", 2, 0) };
        for uncacheable in [deleted, record("k", 2, BYTES_MAX)] {
            add(&mut cache, &record("k", 1, 10));
            add(&mut cache, &uncacheable);
            assert_eq!((cache.get(b"k"), cache.bytes), (None, 0));
            add(&mut cache, &uncacheable);
            assert_eq!(count_and_bytes(&cache), (0, 0), "an uncacheable record is never added");
        }
    }

    #[test_tag::tag(slow)]
    #[test]
    fn records_and_bytes_are_bounded() {
        for value in [0, 1000, 100 << 10] {
            let mut cache = RecordCache::default();
            for main in 1..=(2 * BYTES_MAX / (value + RECORD_OVERHEAD_BYTES)) as u64 {
                let newest = record(&format!("key-{main}"), main, value);
                add(&mut cache, &newest);
                assert_eq!(cache.get(&newest.key), Some(&newest));
            }
            let (records, bytes) = count_and_bytes(&cache);
            assert!(
                cache.bytes == bytes && bytes <= BYTES_MAX && records == cache.records,
                "{records} records, {bytes} bytes"
            );
            let capacity = BYTES_MAX / (RECORD_OVERHEAD_BYTES + 9 + value);
            assert!(records * 10 >= capacity * 8, "{records} of {capacity}");
        }
    }
}
