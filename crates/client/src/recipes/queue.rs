//! The queue of a lock: one key per holder or waiter, ordered by create revision.
//!
//! Whether an entry holds the lock follows from the entries ahead of it:
//!
//! | mode | holds if |
//! |---|---|
//! | exclusive, or an etcd client's | it is first |
//! | shared | every entry ahead is shared |
//! | permits(n) | every entry ahead is a permit, and there are fewer than the lowest n among them and itself |
//!
//! All holders therefore have the same kind of mode, and a waiter of another kind blocks everything
//! that queues after it, so no mode starves another. The holders are the first entries of the queue, and
//! are never more than any of them allows. No entry can join ahead of a holder, and a deletion never
//! blocks an entry, so a holder stays one.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_types::{
    CallOptions, Error, Header, KeyRange, KeyValue, LeaseId, Level, LockEntry, LockKey, LockMode, Range,
    Revision, SortBy,
};

use crate::backend::SharedBackend;

/// The number of entries that a waiter reads first, counting back from its own. It reads the rest only if
/// none of these blocks it. In a long queue that is rare: it happens only if they are all shared, or if the
/// lock has at least this many permits.
pub(super) const NEWEST_ENTRIES: u64 = 64;

/// Selects the part of a queue to read.
#[derive(Clone, Debug, Default)]
pub(super) struct Query {
    /// The lock's name.
    pub name: Bytes,
    /// Revision to read at. 0 reads the newest.
    pub revision: Revision,
    /// If this is not 0, the read is not linearizable: any state that has this revision will do.
    pub min_revision: Revision,
    /// Skips entries created after this revision. 0 reads all.
    pub created_until: Revision,
    /// Whether to read values.
    pub values: bool,
    /// Stops reading once there are this many entries.
    pub entries_max: Option<usize>,
    /// Stops reading once there are this many bytes of values.
    pub value_bytes_max: Option<usize>,
    /// Reads only the newest entries, about this many.
    pub newest: Option<u64>,
    /// Whether every key under `<name>/` counts as an exclusive entry, as it does for etcd's clients.
    pub any_key: bool,
}

impl Query {
    /// Selects all entries at the newest revision, without values.
    pub fn new(name: &Bytes) -> Query {
        Query { name: name.clone(), ..Query::default() }
    }

    fn keys(&self) -> KeyRange {
        if self.any_key {
            KeyRange::prefix([&self.name, &b"/"[..]].concat())
        } else {
            LockKey::queue(&self.name)
        }
    }

    fn decode(&self, kv: KeyValue) -> Option<Entry> {
        if self.any_key {
            Some(Entry { mode: LockMode::Exclusive, kv })
        } else {
            Entry::decode(&self.name, kv)
        }
    }

    fn is_satisfied_by(&self, entries: &[Entry]) -> bool {
        let bytes = || entries.iter().map(|entry| entry.kv.value.len()).sum::<usize>();
        self.entries_max.is_some_and(|max| entries.len() >= max)
            || self.value_bytes_max.is_some_and(|max| bytes() >= max)
    }
}

/// Decodes a pair that has a place in the queue of a lock. Returns `None` for other data.
///
/// A key of Quorate's own form counts whatever its lease, because its guard passes for as long as it exists. An etcd
/// client's key can be told from other data only by its lease.
pub fn queued_key(pair: &KeyValue) -> Option<LockKey> {
    LockKey::decode(&pair.key).or_else(|| LockKey::of_entry(pair))
}

/// A holder or a waiter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub mode: LockMode,
    pub kv: KeyValue,
}

impl Entry {
    /// Decodes an entry of the lock `name`. `None` if the key is not such an entry.
    pub fn decode(name: &[u8], kv: KeyValue) -> Option<Entry> {
        let key = queued_key(&kv).filter(|key| key.name == name)?;
        Some(Entry { mode: key.mode, kv })
    }

    /// Whether this is the entry of `session`. An etcd client's entry is not, even with the same lease.
    pub fn belongs_to(&self, session: LeaseId) -> bool {
        LockKey::decode(&self.kv.key).is_some_and(|key| key.session == session)
    }
}

/// A queue at one revision.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    /// The header of the first answer. Its `revision` is the revision at which the queue was read.
    pub header: Header,
    /// Ordered by create revision.
    pub entries: Vec<Entry>,
    /// The number of keys that the query selects, whether they were read or not, and whether they are entries or not.
    pub keys: u64,
    /// The number of keys before `entries` that were not read: see [`Query::newest`]. The count includes
    /// unrelated keys under the lock's prefix.
    pub skipped: u64,
    /// Whether keys after `entries` were not read: see [`Query::entries_max`].
    pub more: bool,
}

/// Reads the queue of a lock at one revision. Other keys under the same prefix
/// are skipped. A queue that does not fit into one answer is read page by page. If its revision is
/// compacted in the meantime, the read starts again.
///
/// # Errors
/// The same as for a linearizable read.
pub(super) fn read<'a>(
    api: &'a SharedBackend,
    query: &'a Query,
    options: CallOptions,
) -> BoxFuture<'a, Result<Queue, Error>> {
    Box::pin(async move {
        loop {
            match read_once(api, query, &options).await {
                Err(Error::Compacted { .. }) if query.revision == 0 => {}
                read => return read,
            }
        }
    })
}

async fn read_once(api: &SharedBackend, query: &Query, options: &CallOptions) -> Result<Queue, Error> {
    let mut range = Range {
        revision: query.revision,
        sort_by: SortBy::CreateRevision,
        descending: query.newest.is_some(),
        limit: query.newest.unwrap_or(0),
        keys_only: !query.values,
        max_create_revision: query.created_until,
        ..Range::new(query.keys())
    };
    let level = match query.min_revision {
        0 => Level::Linearizable,
        min_revision => Level::Session { min_revision },
    };

    let mut answer = api.range_with(range.clone(), level.into(), options.clone()).await?;
    let keys = answer.result.count;
    let mut queue =
        Queue { header: answer.header.clone(), entries: Vec::new(), keys, skipped: 0, more: false };

    // The newest entries are a single page, which arrives in descending order.
    if query.newest.is_some() {
        let mut newest = answer.result.kvs;
        queue.skipped = keys - newest.len() as u64;
        newest.sort_by(|a, b| (a.create_revision, &a.key).cmp(&(b.create_revision, &b.key)));
        queue.add_page(query, newest);
        return Ok(queue);
    }

    loop {
        let last = answer.result.kvs.last().map(|kv| kv.create_revision);
        queue.add_page(query, answer.result.kvs);
        queue.more = answer.result.more;

        let Some(last) = last else { return Ok(queue) };
        if !queue.more || query.is_satisfied_by(&queue.entries) {
            return Ok(queue);
        }

        // Read the next page at the revision of the first, so that the pages fit together.
        range.min_create_revision = last.max(range.min_create_revision + 1);
        range.revision = if query.revision == 0 { queue.header.revision } else { query.revision };
        answer = api.range_with(range.clone(), Level::Linearizable.into(), options.clone()).await?;
    }
}

/// Reads the first entry of a queue at `revision` (0 for the newest), without the values of the others.
///
/// # Errors
/// The same as for a linearizable read.
pub(super) fn first<'a>(
    api: &'a SharedBackend,
    name: &'a Bytes,
    revision: Revision,
    options: CallOptions,
) -> BoxFuture<'a, Result<(Header, Option<KeyValue>), Error>> {
    Box::pin(async move {
        let oldest = |keys: KeyRange, revision: Revision| {
            let range = Range { revision, sort_by: SortBy::CreateRevision, limit: 1, ..Range::new(keys) };
            api.range_with(range, Level::Linearizable.into(), options.clone())
        };

        // Usually the oldest key under the prefix is the first entry, and one read is enough.
        let mut answer = oldest(LockKey::queue(name), revision).await?;
        let entry = answer.result.kvs.pop().and_then(|kv| Entry::decode(name, kv));
        if entry.is_some() || !answer.result.more {
            return Ok((answer.header, entry.map(|entry| entry.kv)));
        }

        // The oldest key under the prefix is not a queue entry. Find the first entry with a keys-only read, then
        // fetch its value.
        let query = Query { revision, entries_max: Some(1), ..Query::new(name) };
        loop {
            let Queue { header, entries, .. } = read(api, &query, options.clone()).await?;
            let Some(entry) = entries.into_iter().next() else { return Ok((header, None)) };

            // If the newest revision is compacted between the two reads, start again.
            let read_at = if revision == 0 { header.revision } else { revision };
            match oldest(KeyRange::key(entry.kv.key), read_at).await {
                Err(Error::Compacted { .. }) if revision == 0 => {}
                answer => return Ok((header, answer?.result.kvs.pop())),
            }
        }
    })
}

impl Queue {
    /// Appends a page, skipping duplicates. Several keys can share a create revision, so each page starts at
    /// the last create revision of the previous page and may repeat some of its keys.
    fn add_page(&mut self, query: &Query, kvs: Vec<KeyValue>) {
        for entry in kvs.into_iter().filter_map(|kv| query.decode(kv)) {
            let created = entry.kv.create_revision;
            let mut overlap = self.entries.iter().rev().take_while(|seen| seen.kv.create_revision == created);
            if !overlap.any(|seen| seen.kv.key == entry.kv.key) {
                self.entries.push(entry);
            }
        }
    }
}

/// What must be deleted before a waiter can hold the lock. The key is copied, because with a slice every
/// waiter would keep a whole answer in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Blocker {
    /// The key of the entry that must be deleted. Once it is gone, other entries may still block the waiter.
    Key(Bytes),
    /// At least this many entries ahead must be deleted. If all have the same number of permits, any of them will do.
    Count(usize),
}

/// Finds what blocks an entry with this mode, or returns `None` if the entry holds the lock. `ahead` may omit
/// older entries: a blocker among the newest ones is also a blocker in the whole queue.
pub(super) fn blocker(mode: LockMode, ahead: &[Entry]) -> Option<Blocker> {
    let last_except = |is_compatible: fn(&LockMode) -> bool| {
        let last = ahead.iter().rev().find(|entry| !is_compatible(&entry.mode))?;
        Some(Bytes::copy_from_slice(&last.kv.key))
    };

    let incompatible = match mode {
        LockMode::Exclusive => last_except(|_| false),
        LockMode::Shared => last_except(|mode| matches!(mode, LockMode::Shared)),
        LockMode::Permits(_) => last_except(|mode| matches!(mode, LockMode::Permits(_))),
    };
    if let Some(key) = incompatible {
        return Some(Blocker::Key(key));
    }

    // Among compatible entries, only a lack of permits blocks.
    (ahead.len() >= lowest_limit(mode, ahead)).then(|| Blocker::Count(fewest_deletions(mode, ahead)))
}

/// Returns the number of holders that an entry with this mode allows, including itself.
fn limit(mode: LockMode) -> usize {
    match mode {
        LockMode::Exclusive => 1,
        LockMode::Shared => usize::MAX,
        LockMode::Permits(permits) => permits as usize,
    }
}

/// Returns the number of holders that an entry with this mode and all entries ahead of it allow.
fn lowest_limit(mode: LockMode, ahead: &[Entry]) -> usize {
    ahead.iter().map(|entry| limit(entry.mode)).fold(limit(mode), usize::min)
}

/// Returns the fewest deletions that can free a permit. In that best case, the entries with the lowest limits leave
/// first, because each of them then raises the limit too.
fn fewest_deletions(mode: LockMode, ahead: &[Entry]) -> usize {
    let mut limits: Vec<_> = ahead.iter().map(|entry| limit(entry.mode).min(limit(mode))).collect();
    limits.sort_unstable();

    (0..ahead.len()).find(|&deleted| ahead.len() - deleted < limits[deleted]).unwrap_or(ahead.len())
}

/// The deletions that a blocked waiter waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// The waiter is next in line: it holds the lock once any of these keys is deleted.
    AnyOf(Vec<Bytes>),
    /// The waiter must read the queue again once this blocker is gone.
    Blocker(Blocker),
}

/// Decides which deletions a blocked entry waits for. `ahead` holds the entries that were read ahead of it, `nearest`
/// is its [`blocker`] among them, and `skipped` is the number of older keys that were not read.
///
/// A waiter that is not next in line wakes one deletion early, so that it is ready for the deletion that frees the lock.
pub(super) fn awaited(mode: LockMode, nearest: Blocker, mut ahead: Vec<Entry>, skipped: u64) -> Awaited {
    // A waiter that is next in line watches the whole queue and receives every change. To bound the number of such
    // watches, only waiters near the front wait that way.
    let is_near_front = skipped == 0 && (ahead.len() as u64) < NEWEST_ENTRIES;

    match nearest {
        Blocker::Key(key) => {
            ahead.retain(|entry| entry.kv.key != key);
            match blocker(mode, &ahead) {
                Some(earlier) => Awaited::Blocker(earlier),
                None if is_near_front => Awaited::AnyOf(vec![key]),
                None => Awaited::Blocker(Blocker::Key(key)),
            }
        }
        // With more entries ahead than the lowest limit, it matters which of them leaves, so the waiter reads again.
        Blocker::Count(1) if is_near_front && ahead.len() == lowest_limit(mode, &ahead) => {
            Awaited::AnyOf(ahead.iter().map(|entry| Bytes::copy_from_slice(&entry.kv.key)).collect())
        }
        Blocker::Count(count) => Awaited::Blocker(Blocker::Count((count - 1).max(1))),
    }
}

/// Marks the entries that hold the lock. They are the first ones of the queue, so one pass suffices.
pub(super) fn mark_holders(entries: Vec<Entry>) -> Vec<LockEntry> {
    let kind = |mode: LockMode| std::mem::discriminant(&mode);
    let first = entries.first().map(|entry| kind(entry.mode));

    let mut holders = 0;
    let mut allowed = usize::MAX;
    for entry in &entries {
        allowed = allowed.min(limit(entry.mode));
        if Some(kind(entry.mode)) != first || holders >= allowed {
            break;
        }
        holders += 1;
    }

    let mark = |(position, Entry { mode, kv })| LockEntry { holds: position < holders, kv, mode };
    entries.into_iter().enumerate().map(mark).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entries(modes: &[LockMode]) -> Vec<Entry> {
        let entry = |(position, mode): (usize, &LockMode)| {
            let key = LockKey { name: "l".into(), session: position as u64 + 1, mode: *mode }.encode();
            let create_revision = position as u64 + 2;
            let kv = KeyValue {
                key,
                value: Bytes::new(),
                create_revision,
                mod_revision: create_revision,
                version: 1,
                lease: position as u64 + 1,
            };
            Entry { mode: *mode, kv }
        };
        modes.iter().enumerate().map(entry).collect()
    }

    fn holders(modes: &[LockMode]) -> Vec<bool> {
        mark_holders(entries(modes)).iter().map(|entry| entry.holds).collect()
    }

    #[test]
    fn holders_all_have_the_same_kind_of_mode() {
        use LockMode::{Exclusive as X, Permits as P, Shared as S};
        assert_eq!(holders(&[X, X, S]), [true, false, false]);
        assert_eq!(holders(&[S, S, X, S]), [true, true, false, false]);
        assert_eq!(holders(&[P(2), P(2), P(2)]), [true, true, false]);
        assert_eq!(holders(&[P(3), X, P(3)]), [true, false, false]);
        assert_eq!(holders(&[S, P(3), S]), [true, false, false]);
        assert_eq!(holders(&[]), [false; 0]);
    }

    #[test]
    fn the_lowest_number_of_permits_ahead_applies() {
        use LockMode::Permits as P;
        assert_eq!(holders(&[P(1), P(3)]), [true, false]);
        assert_eq!(holders(&[P(3), P(1), P(3)]), [true, false, false]);
        assert_eq!(holders(&[P(3), P(2), P(3)]), [true, true, false]);
        assert_eq!(holders(&[P(3), P(3), P(3), P(1)]), [true, true, true, false]);
    }

    #[test]
    fn a_waiter_wakes_only_for_its_turn_if_all_numbers_agree() {
        let mode = LockMode::Permits(3);
        let awaited_behind = |count: usize| {
            let ahead = entries(&vec![mode; count]);
            awaited(mode, blocker(mode, &ahead).expect("no permit is free"), ahead, 0)
        };

        assert!(matches!(awaited_behind(3), Awaited::AnyOf(keys) if keys.len() == 3));
        for count in 4..10 {
            assert_eq!(awaited_behind(count), Awaited::Blocker(Blocker::Count(count - 3)));
        }
    }

    /// Returns every queue of up to five permits with numbers from 1 to 4.
    fn semaphores() -> impl Iterator<Item = Vec<LockMode>> {
        let queue = |length: u32, digits: u32| -> Vec<LockMode> {
            (0..length).map(|at| LockMode::Permits(digits / 4_u32.pow(at) % 4 + 1)).collect()
        };
        (1..=5).flat_map(move |length| (0..4_u32.pow(length)).map(move |digits| queue(length, digits)))
    }

    /// The model: a permit holds if it and every entry ahead allow that many holders.
    fn fits(mode: LockMode, ahead: &[Entry]) -> bool {
        let allows = |mode| matches!(mode, LockMode::Permits(permits) if permits as usize > ahead.len());
        allows(mode) && ahead.iter().all(|entry| allows(entry.mode))
    }

    #[test]
    fn every_small_semaphore_follows_the_model_after_any_deletions_and_partial_reads() {
        for modes in semaphores() {
            let mut ahead = entries(&modes);
            let mode = ahead.pop().expect("an entry").mode;
            let holds = fits(mode, &ahead);
            assert_eq!(holders(&modes).last(), Some(&holds), "{modes:?}");
            assert_eq!(blocker(mode, &ahead).is_none(), holds, "{modes:?}");

            // The waiter has read all but the `skipped` oldest entries.
            let waits = (0..ahead.len()).filter_map(|skipped| {
                let read = &ahead[skipped..];
                Some(awaited(mode, blocker(mode, read)?, read.to_vec(), skipped as u64))
            });
            let waits: Vec<_> = waits.collect();
            assert_eq!(waits.is_empty(), holds, "{modes:?}");

            for deleted in 0..1_u32 << ahead.len() {
                let kept = (0..ahead.len()).filter(|&at| deleted & (1_u32 << at) == 0);
                let left: Vec<_> = kept.map(|at| ahead[at].clone()).collect();
                let is_gone = |key: &Bytes| left.iter().all(|entry| entry.kv.key != key);
                let is_free = fits(mode, &left);
                assert!(is_free || !holds, "{modes:?} without {deleted:b} has lost a holder");

                for wait in &waits {
                    let is_right = match wait {
                        Awaited::AnyOf(keys) => keys.iter().any(is_gone) == is_free,
                        Awaited::Blocker(Blocker::Key(key)) => is_gone(key) || !is_free,
                        Awaited::Blocker(Blocker::Count(count)) => {
                            ahead.len() - left.len() >= *count || !is_free
                        }
                    };
                    assert!(is_right, "{modes:?} without {deleted:b} waits for {wait:?}");
                }
            }
        }
    }

    #[test]
    fn a_blocker_does_not_keep_the_answer_in_memory() {
        for mode in [LockMode::Permits(3), LockMode::Exclusive] {
            let mut ahead = entries(&[LockMode::Permits(3); 100]);
            let answer =
                Bytes::from(ahead.iter().flat_map(|entry| entry.kv.key.to_vec()).collect::<Vec<_>>());
            let length = answer.len() / ahead.len();
            for (position, entry) in ahead.iter_mut().enumerate() {
                entry.kv.key = answer.slice(position * length..(position + 1) * length);
            }
            let blocker = blocker(mode, &ahead).expect("the lock is taken");
            drop(ahead);
            assert!(answer.is_unique(), "{blocker:?} keeps the answer in memory");
        }
    }

    fn modes() -> impl Strategy<Value = Vec<LockMode>> {
        let mode = prop_oneof![
            Just(LockMode::Exclusive),
            Just(LockMode::Shared),
            (1..4_u32).prop_map(LockMode::Permits)
        ];
        proptest::collection::vec(mode, 0..8)
    }

    /// Repeatedly deletes the blockers of the last entry. Returns whether that entry eventually holds the
    /// lock.
    fn last_is_granted(modes: &[LockMode]) -> bool {
        let mut ahead = entries(modes);
        let Some(last) = ahead.pop() else { return true };
        for _ in 0..=modes.len() {
            match blocker(last.mode, &ahead) {
                None => return true,
                Some(Blocker::Key(key)) => ahead.retain(|entry| entry.kv.key != key),
                Some(Blocker::Count(count)) => drop(ahead.drain(..count)),
            }
        }
        false
    }

    proptest! {
        #[test]
        fn an_entry_is_marked_as_a_holder_iff_nothing_blocks_it(modes in modes()) {
            let entries = entries(&modes);
            for (position, entry) in mark_holders(entries.clone()).iter().enumerate() {
                let holds = blocker(entry.mode, &entries[..position]).is_none();
                prop_assert_eq!(holds, entry.holds, "position {} of {:?}", position, modes);
            }
        }

        #[test]
        fn a_lock_never_has_more_holders_than_its_mode_allows(modes in modes()) {
            let holders: Vec<_> = mark_holders(entries(&modes)).into_iter().filter(|entry| entry.holds).collect();
            let count = holders.len();
            let kinds: Vec<_> = holders.iter().map(|entry| std::mem::discriminant(&entry.mode)).collect();
            prop_assert!(kinds.windows(2).all(|pair| pair[0] == pair[1]));
            prop_assert!(count > 0 || modes.is_empty(), "a queue always has a holder");
            for holder in holders {
                match holder.mode {
                    LockMode::Exclusive => prop_assert_eq!(count, 1),
                    LockMode::Permits(permits) => prop_assert!(count <= permits as usize),
                    LockMode::Shared => {}
                }
            }
        }

        #[test]
        fn a_waiter_is_neither_granted_early_nor_left_waiting(modes in modes(), is_deleted: [bool; 8]) {
            let mut ahead = entries(&modes);
            let Some(Entry { mode, .. }) = ahead.pop() else { return Ok(()) };
            let Some(nearest) = blocker(mode, &ahead) else { return Ok(()) };
            let left: Vec<_> = ahead.iter().zip(is_deleted).filter(|it| !it.1).map(|it| it.0.clone()).collect();
            let is_gone = |key: &Bytes| left.iter().all(|entry| entry.kv.key != key);
            let is_free = blocker(mode, &left).is_none();
            match awaited(mode, nearest, ahead.clone(), 0) {
                Awaited::AnyOf(keys) => prop_assert_eq!(keys.iter().any(is_gone), is_free),
                Awaited::Blocker(Blocker::Key(key)) => prop_assert!(is_gone(&key) || !is_free),
                Awaited::Blocker(Blocker::Count(count)) => prop_assert!(ahead.len() - left.len() >= count || !is_free),
            }
        }

        #[test]
        fn a_waiter_gets_the_lock_once_its_blockers_are_gone(modes in modes()) {
            prop_assert!(last_is_granted(&modes), "{:?}", modes);
        }
    }
}
