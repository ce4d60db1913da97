//! The watch hub receives every commit and delivers its events to the subscriptions.

use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_common::env::blocking;
use quorate_store::state::{
    Corruption, Event, EventFilter, HistoryBounds, HistoryPart, HistoryQuery, ReadError, StateReader,
};
use quorate_types::{Error, KeyRange, Revision, Watch, mutant::Mutant};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, SetOnce},
    task::yield_now,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Bounds, FAN_OUT_STEPS_MAX, HISTORY_BYTES, HISTORY_READS_MAX, PART_BYTES, PREV_KV_READS_MAX,
    PROGRESS_INTERVAL_MIN, RETRY_AFTER, RING_COMMITS, SHORT_KEYS_BYTES, WHOLE_REVISION_BYTES_MAX,
    budget::Budget,
    chunk::Chunk,
    index::Index,
    ring::{Commit, Recent, Ring},
    sieve::Sieve,
    slots::Slots,
    subscription::{Found, Group, Subscription, SyncState, copy_event},
    watcher::Watcher,
};

/// The watches of one member. Cheap to clone.
#[derive(Clone)]
pub struct Hub {
    shared: Arc<Shared>,
}

/// The state shared by the apply path, the dispatcher and the watches.
pub struct Shared {
    pub state: StateReader,
    bounds: Bounds,
    /// The most recent commits. Locked only to push a commit or to copy a few references.
    ring: Mutex<Ring>,
    /// Notified when the ring changes.
    published: Notify,
    /// The synced subscriptions. Lock order: this one first, then an inbox or the ring.
    synced: Mutex<Synced>,
    /// The last revision that was delivered to the synced subscriptions.
    dispatched: AtomicU64,
    /// Set when the hub is closed, with the reason.
    closed: SetOnce<Error>,
    slots: Arc<Slots>,
    /// One permit per byte of the memory for long keys.
    key_permits: Arc<Semaphore>,
    next_id: AtomicU64,
    pub budget: Arc<Budget>,
    /// Limits the number of concurrent history reads.
    history_permits: Arc<Semaphore>,
    /// Limits concurrent lookups of previous values (`prev_kv`).
    pub prev_kv_permits: Arc<Semaphore>,
}

/// The synced subscriptions. The lock around this struct prevents subscriptions from being added during a
/// dispatch.
struct Synced {
    /// The first revision that has not been dispatched yet.
    next: Revision,
    /// The last revision that was too large to dispatch at once. A subscription that joined halfway through
    /// would miss some of its events.
    sifted: Option<Revision>,
    index: Index,
}

impl Hub {
    /// Creates a hub at the state's current revision. Every later commit must be published here.
    pub fn new(state: StateReader, bounds: Bounds) -> Hub {
        let revision = state.view().revision;
        let shared = Shared {
            state,
            bounds,
            ring: Mutex::new(Ring::new(revision + 1)),
            published: Notify::new(),
            synced: Mutex::new(Synced { next: revision + 1, sifted: None, index: Index::default() }),
            dispatched: AtomicU64::new(revision),
            closed: SetOnce::new(),
            slots: Arc::new(Slots::new(&bounds)),
            key_permits: Arc::new(Semaphore::new(bounds.long_keys_bytes)),
            next_id: AtomicU64::new(1),
            budget: Arc::new(Budget::new(&bounds)),
            history_permits: Arc::new(Semaphore::new(HISTORY_READS_MAX)),
            prev_kv_permits: Arc::new(Semaphore::new(PREV_KV_READS_MAX)),
        };
        Hub { shared: Arc::new(shared) }
    }

    /// Publishes the events of a commit that brought the state to `revision`. Never blocks the
    /// apply path. Without `events`, they are read from the history.
    pub fn publish(&self, events: Option<Vec<Event>>, revision: Revision) {
        let Some(events) = events else { return self.reset(revision) };
        debug_assert!(
            self.shared.leaves_no_gap(&events, revision),
            "a revision up to {revision} was not published"
        );

        let has_new_revision = self.shared.ring.lock().push(events, revision);
        if has_new_revision && !self.shared.skip_unwatched(revision) {
            self.shared.published.notify_one();
        }
    }

    /// Continues at `revision` after a snapshot has replaced the state. Watches read the skipped
    /// revisions from the new state's history, unless they are compacted.
    pub fn reset(&self, revision: Revision) {
        *self.shared.ring.lock() = Ring::new(revision + 1);
        self.shared.published.notify_one();
    }

    /// Delivers published events to the synced subscriptions until the hub is closed.
    ///
    /// # Errors
    /// Fails if the state's history cannot be read. The member must then stop.
    pub async fn dispatch(&self) -> Result<(), Error> {
        while self.shared.closed.get().is_none() {
            let has_dispatched = self.shared.dispatch_some().await?;
            if has_dispatched {
                yield_now().await;
            } else {
                self.shared.published.notified().await;
            }
        }
        Ok(())
    }

    /// Starts a watch for a client's `connection`, or for the embedding program if `connection` is `None`.
    /// The caller must have validated the watch's keys.
    ///
    /// # Errors
    /// `Invalid` if the progress interval is too short, `Overloaded` if the member has too many
    /// watches or no room for long keys, or the reason why the hub was closed.
    pub fn watch(&self, watch: Watch, connection: Option<u64>) -> Result<Watcher, Error> {
        if let Some(interval) = watch.progress_interval.filter(|interval| *interval < PROGRESS_INTERVAL_MIN) {
            return Err(Error::Invalid(format!(
                "the progress interval is {interval:?}: it must be at least {PROGRESS_INTERVAL_MIN:?}"
            )));
        }
        self.shared.check_open()?;

        let slot = self.shared.slots.acquire(connection)?;
        let key_permit = self.reserve_keys(&watch.keys)?;

        // Copy the keys. They are slices of the request's buffer, and would keep the whole buffer alive.
        let start = Bytes::copy_from_slice(&watch.keys.start);
        let end = watch.keys.end.as_deref().map(Bytes::copy_from_slice);
        let watch = Watch { keys: KeyRange { start, end }, ..watch };

        Ok(Watcher::new(self.shared.clone(), slot, key_permit, watch))
    }

    /// Reserves memory for the keys of a watch. Always succeeds for short keys.
    fn reserve_keys(&self, keys: &KeyRange) -> Result<OwnedSemaphorePermit, Error> {
        let bytes = keys.start.len() + keys.end.as_ref().map_or(0, Bytes::len);
        let excess = u32::try_from(bytes.saturating_sub(SHORT_KEYS_BYTES)).unwrap_or(u32::MAX);

        self.shared.key_permits.clone().try_acquire_many_owned(excess).map_err(|_| Error::Overloaded {
            what: "the memory for long watch keys".to_owned(),
            limit: self.shared.bounds.long_keys_bytes as u64,
            retry_after: RETRY_AFTER,
        })
    }

    /// Wakes the idle watches, so that they check their permission.
    pub fn wake_all(&self) {
        self.shared.synced.lock().unsync_all();
    }

    /// Ends all watches with `reason`, and rejects new ones with the same error.
    pub fn close(&self, reason: Error) {
        if self.shared.closed.set(reason).is_err() {
            return;
        }

        // The reason is set first, so that each watch finds it when it wakes.
        self.shared.synced.lock().unsync_all();
        self.shared.published.notify_one();
    }

    /// Completes when the hub is closed.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + 'static {
        let shared = self.shared.clone();
        async move {
            shared.closed.wait().await;
        }
    }

    #[cfg(test)]
    pub(super) fn subscription(&self, watch: &Watch) -> Arc<Subscription> {
        self.shared.subscription(watch.clone(), 1)
    }

    #[cfg(test)]
    pub(super) fn budget(&self) -> &Arc<Budget> {
        &self.shared.budget
    }

    /// The limits on all watches together.
    pub fn bounds(&self) -> &Bounds {
        &self.shared.bounds
    }

    /// The number of open watches.
    pub fn count(&self) -> usize {
        self.shared.slots.count()
    }

    /// The last revision that was delivered to the synced subscriptions.
    pub fn dispatched(&self) -> Revision {
        self.shared.dispatched()
    }

    /// The total size of the events that watches have not sent yet.
    pub fn buffered_bytes(&self) -> usize {
        self.shared.budget.held()
    }
}

impl Shared {
    /// Fails with the close reason if the hub has been closed.
    pub fn check_open(&self) -> Result<(), Error> {
        self.closed.get().map_or(Ok(()), |reason| Err(reason.clone()))
    }

    /// Returns whether `events` have every revision from the end of the ring up to `revision`, in order.
    fn leaves_no_gap(&self, events: &[Event], revision: Revision) -> bool {
        let next = self.ring.lock().end();

        // An import skips revisions, and marks them as compacted.
        if self.state.view().compact_revision >= next || Mutant::SnapshotWithoutWatchEvent.is_on() {
            return true;
        }

        let by_revision = events.chunk_by(|one, other| one.kv.mod_revision == other.kv.mod_revision);
        by_revision.map(|events| events[0].kv.mod_revision).eq(next..=revision)
    }

    /// Creates an unsynced subscription for a watch that begins at revision `next`.
    pub fn subscription(&self, watch: Watch, next: Revision) -> Arc<Subscription> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Arc::new(Subscription::new(id, watch, next, self.budget.clone()))
    }

    /// Marks a subscription as synced if its watch has received everything before `next` and the
    /// dispatcher has not passed `next`. Returns whether it did.
    pub fn sync(&self, subscription: &Arc<Subscription>, next: Revision) -> bool {
        // The dispatcher cannot advance between the check and the insertion, because it needs this lock.
        let mut synced = self.synced.lock();
        let is_caught_up = synced.next <= next && synced.sifted != Some(next);
        if !is_caught_up {
            return false;
        }

        debug_assert_eq!(subscription.inbox.lock().sync, SyncState::Unsynced { next });
        subscription.inbox.lock().sync = SyncState::Synced { from: next };
        synced.index.insert(subscription.clone());
        true
    }

    /// Stops delivery to a subscription.
    pub fn unsubscribe(&self, subscription: &Subscription) {
        self.synced.lock().index.remove(subscription);
    }

    /// Returns the last dispatched revision. All matching events up to this revision have already
    /// been delivered to the inbox of every synced subscription.
    pub fn dispatched(&self) -> Revision {
        self.dispatched.load(Ordering::Acquire)
    }

    /// Reads a few commits from the ring, starting at revision `from`.
    pub fn recent(&self, from: Revision) -> Recent {
        self.ring.lock().since(from, RING_COMMITS)
    }

    /// Returns the size of the parts in which a watch should read a large revision now.
    pub fn part_bytes(&self) -> usize {
        self.bounds.part_bytes(self.slots.count())
    }

    /// Reads a chunk of history for a watch that is catching up, as soon as a permit is free.
    pub async fn history(&self, subscription: Arc<Subscription>, chunk: Chunk) -> Result<Found, ReadError> {
        let (state, budget) = (self.state.clone(), self.budget.clone());
        let read = move || chunk.read(&state, &subscription, budget.catch_up_bytes());
        read_with_permit(self.history_permits.clone(), read).await
    }

    /// Reads a chunk of the history of all keys for the dispatcher. If it begins within a revision, it has no
    /// later one. This read takes no permit, so the dispatcher never waits for a watch.
    async fn history_of_all_keys(&self, from: Revision, from_sub: u32) -> Result<HistoryPart, ReadError> {
        let state = self.state.clone();
        let is_within_revision = from_sub > 0;
        let bytes = if is_within_revision { 0 } else { HISTORY_BYTES };
        let revision_bytes_max = if is_within_revision { PART_BYTES } else { WHOLE_REVISION_BYTES_MAX };
        let bounds = HistoryBounds { scan_bytes_max: bytes, event_bytes_max: bytes };

        let reading = blocking(move || {
            let filter = &EventFilter::new(KeyRange::all());
            let query = HistoryQuery { from, from_sub, bounds, revision_bytes_max, filter };
            state.history_part(&query)
        });
        reading.await.unwrap_or_else(read_failed)
    }

    /// Reads the next revisions for the dispatcher, beginning with `from`.
    async fn missed_commit(&self, from: Revision) -> Result<Commit, ReadError> {
        let mut part = self.history_of_all_keys(from, 0).await?;

        // The beginning of a large revision may follow the whole ones. The next read starts with it again.
        let next = part.page.next;
        let has_whole_revisions = next > from || part.next_sub == 0;
        if has_whole_revisions {
            part.page.events.retain(|event| event.kv.mod_revision < next);
            return Ok(Commit::new(next, part.page.events));
        }

        self.sift_revision(from, part).await
    }

    /// Passes a `revision` that is too large for memory through a [`Sieve`], beginning with its first `part`.
    async fn sift_revision(&self, revision: Revision, mut part: HistoryPart) -> Result<Commit, ReadError> {
        // Keep new subscriptions out first, because they would miss the parts that have already passed.
        self.synced.lock().sifted = Some(revision);

        let mut sieve = Sieve::default();
        loop {
            let steps_per_event = 1 + self.synced.lock().index.lookup_steps();
            let at_once = (FAN_OUT_STEPS_MAX / steps_per_event).max(1);
            for events in part.page.events.chunks(at_once) {
                self.sift(&mut sieve, events);
                yield_now().await;
            }

            if part.next_sub == 0 || self.synced.lock().index.is_empty() {
                return Ok(Commit::new(revision + 1, sieve.kept));
            }
            part = self.history_of_all_keys(revision, part.next_sub).await?;
        }
    }

    fn sift(&self, sieve: &mut Sieve, events: &[Event]) {
        let mut synced = self.synced.lock();
        for event in events {
            sieve.sift(event, &mut synced.index);
        }
    }

    /// Dispatches some of the published events. Returns false if there were none.
    async fn dispatch_some(&self) -> Result<bool, Error> {
        let next = self.synced.lock().next;
        match self.recent(next) {
            Recent::Nothing => return Ok(false),
            Recent::Commits(commits) => {
                for commit in &commits {
                    self.deliver(commit);
                }
            }
            Recent::Gone(_) if self.synced.lock().index.is_empty() => self.skip_to_ring(),
            Recent::Gone(_) => match self.missed_commit(next).await {
                Ok(commit) => self.deliver(&commit),
                Err(ReadError::Compacted { .. }) => self.skip_to_ring(),
                Err(error) => return Err(error.into()),
            },
        }
        Ok(true)
    }

    /// Moves the dispatcher to the start of the ring. All subscriptions become unsynced: their
    /// watches read the skipped revisions from the history, or end with an error if those have been
    /// compacted.
    fn skip_to_ring(&self) {
        let mut synced = self.synced.lock();
        let Recent::Gone(from) = self.recent(synced.next) else { return };

        // Unsync the watches before the dispatcher moves, because they continue from its old position.
        synced.unsync_all();
        synced.next = from;
        self.dispatched.store(from - 1, Ordering::Release);
    }

    /// Moves the dispatcher past `revision` without waking it, if there is no subscription to deliver to.
    fn skip_unwatched(&self, revision: Revision) -> bool {
        // The apply path calls this, and must not wait for the lock.
        let Some(mut synced) = self.synced.try_lock() else { return false };
        if !synced.index.is_empty() {
            return false;
        }

        synced.next = synced.next.max(revision + 1);
        self.dispatched.store(synced.next - 1, Ordering::Release);
        true
    }

    /// Delivers a commit to the synced subscriptions.
    fn deliver(&self, commit: &Commit) {
        let mut synced = self.synced.lock();
        let next = synced.next;
        if !synced.index.is_empty() {
            for events in commit.revisions(next) {
                synced.deliver(events, &self.budget);
            }
        }

        // Advance last, because a watch reports progress up to `dispatched` as soon as its inbox is empty.
        synced.next = next.max(commit.end);
        self.dispatched.store(synced.next - 1, Ordering::Release);
    }
}

/// Runs `read` on a blocking thread as soon as a permit is free.
///
/// A separate task waits for the permit, because a watch is polled only while its reader consumes events. If
/// the watch held the permit itself, a stalled reader would keep it from being released.
pub async fn read_with_permit<T: Send + 'static>(
    permits: Arc<Semaphore>,
    read: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, ReadError> {
    let reading = AbortOnDropHandle::new(tokio::spawn(async move {
        // The semaphore is never closed, so this cannot fail.
        let permit = permits.acquire_owned().await;
        let reading = blocking(move || {
            let _permit = permit;
            read()
        });
        reading.await.unwrap_or_else(read_failed)
    }));
    reading.await.unwrap_or_else(read_failed)
}

/// The error for a history read that panicked or was cancelled by runtime shutdown.
fn read_failed<T>(reason: impl fmt::Display) -> Result<T, ReadError> {
    Err(ReadError::Broken(Corruption::Damaged(format!("reading history: {reason}"))))
}

impl Synced {
    /// Delivers the events of one revision to the subscriptions that match them.
    fn deliver(&mut self, events: &[Event], budget: &Arc<Budget>) {
        // Find all matches before any delivery, so that a costly revision can still go to `deliver_by_range`.
        // They are ordered by id, so that a simulation is deterministic.
        let mut matches: BTreeMap<u64, (Arc<Subscription>, Vec<usize>)> = BTreeMap::new();
        let mut steps = 0;
        for (at, event) in events.iter().enumerate() {
            if steps > FAN_OUT_STEPS_MAX {
                return self.deliver_by_range(event.kv.mod_revision, events, budget);
            }

            steps += self.index.lookup_steps();
            for subscription in self.index.matching(&event.kv.key) {
                steps += 1;
                if !subscription.wants(event) {
                    continue;
                }
                let (_, indexes) =
                    matches.entry(subscription.id).or_insert_with(|| (subscription.clone(), Vec::new()));
                indexes.push(at);
            }
        }
        if matches.is_empty() {
            return;
        }

        // Subscriptions that select the same events share them, so that the budget counts them once.
        let all: Arc<[Event]> = events.iter().map(copy_event).collect();
        let select = |indexes: &Vec<usize>| {
            if indexes.len() == all.len() {
                Group::new(all.clone(), budget)
            } else {
                Group::new(indexes.iter().map(|at| all[*at].clone()).collect(), budget)
            }
        };
        let mut groups: BTreeMap<Vec<usize>, Option<Group>> = BTreeMap::new();
        for (subscription, indexes) in matches.into_values() {
            if let Some(group) = groups.entry(indexes).or_insert_with_key(select) {
                self.offer(&subscription, group);
            }
        }
    }

    /// Delivers a revision with many events to many subscriptions. Each subscription costs two binary
    /// searches, and subscriptions that select the same events share them.
    fn deliver_by_range(&mut self, revision: Revision, events: &[Event], budget: &Arc<Budget>) {
        let mut by_key: Vec<(usize, Event)> = events.iter().map(copy_event).enumerate().collect();
        by_key.sort_by(|(_, one), (_, other)| one.kv.key.cmp(&other.kv.key));
        let position = |key: &Bytes| by_key.partition_point(|(_, event)| event.kv.key < *key);

        let mut groups: BTreeMap<_, Option<Group>> = BTreeMap::new();
        let mut steps = 0;
        for subscription in self.index.all() {
            let Watch { keys, no_put, no_delete, .. } = &subscription.watch;
            let start = position(&keys.start);
            let end = keys.end.as_ref().map_or(events.len(), position);
            if start >= end {
                continue;
            }

            // Once the steps are used up, a watch that needs a new selection is unsynced, and catches up by itself.
            let selection = (start, end, *no_put, *no_delete);
            if steps > events.len() + FAN_OUT_STEPS_MAX && !groups.contains_key(&selection) {
                subscription.unsync(revision);
                self.index.remove(&subscription);
                continue;
            }

            let group = groups.entry(selection).or_insert_with(|| {
                steps += end - start;
                let mut wanted: Vec<_> =
                    by_key[start..end].iter().filter(|(_, event)| subscription.wants(event)).collect();
                wanted.sort_unstable_by_key(|(at, _)| *at);
                Group::new(wanted.into_iter().map(|(_, event)| event.clone()).collect(), budget)
            });
            if let Some(group) = group {
                self.offer(&subscription, group);
            }
        }
    }

    /// Offers a group to a subscription, and removes the subscription if its inbox is full.
    fn offer(&mut self, subscription: &Subscription, group: &Group) {
        let is_still_synced = subscription.offer(group.share());
        if !is_still_synced {
            self.index.remove(subscription);
        }
    }

    /// Empties the index. The watches continue on their own from the first revision that was not
    /// dispatched.
    fn unsync_all(&mut self) {
        for subscription in self.index.drain() {
            subscription.unsync(self.next);
        }
    }
}
