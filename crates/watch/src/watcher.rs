//! The reader's side of a watch.

use std::{collections::VecDeque, future::pending, sync::Arc, time::Duration};

use quorate_common::work_queue::WorkQueue;
use quorate_store::state::{Caller, Event, Need, PageQuery, ReadError, StateReader};
use quorate_types::{Error, KeyRange, KeyValue, Revision, Watch, WatchEvent};
use tokio::{
    sync::OwnedSemaphorePermit,
    task::yield_now,
    time::{Instant, sleep_until},
};

use super::{
    INLINE_READS_MAX, PAIR_BYTES, PART_BYTES, UNPACED_BYTES_MAX,
    chunk::Chunk,
    hub::{Shared, read_with_permit},
    ring::{Commit, Recent, size},
    slots::Slot,
    subscription::{Found, Group, ProgressRequest, Span, Subscription, SyncState, copy_pair, pop_and_shrink},
};

/// One output of a watch. The node turns it into a [`WatchUpdate`](quorate_types::WatchUpdate) by
/// adding a response header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The watch has started. It does not send events of this revision or earlier ones.
    Created(Revision),
    /// The matching events of one revision, in order: all of them, or the next part.
    Events {
        /// The revision that produced these events.
        revision: Revision,
        /// The events of this part.
        events: Vec<WatchEvent>,
        /// Whether the next output holds more events of this revision.
        more: bool,
    },
    /// All matching events up to this revision have been sent.
    Progress(Revision),
}

/// A watch. It produces output only when polled and holds a bounded amount of memory between polls.
/// Dropping it ends the watch.
pub struct Watcher {
    hub: Arc<Shared>,
    subscription: Arc<Subscription>,
    caller: Caller,
    created: bool,
    /// Events found while catching up that have not been sent yet. They precede everything in the inbox.
    found: VecDeque<Group>,
    sending: Option<Sending>,
    /// If not 0, the position at which the watch continues to read a large revision.
    next_sub: u32,
    /// The first part of a revision ends as soon as it has reached this size.
    part_bytes: usize,
    /// All matching events up to this revision have been sent.
    sent_revision: Revision,
    last_sent: Instant,
    /// Whether the watch has taken a catch-up step since the last output.
    tried_to_catch_up: bool,
    /// The queue in which the reader builds its large responses.
    queue: Option<Arc<WorkQueue>>,
    /// Whether the watch has waited for room in that queue since the last output.
    has_room: bool,
    _slot: Slot,
    /// Counts the size of the watch's keys against the member's memory limit for long keys.
    _key_permit: OwnedSemaphorePermit,
}

/// A revision that may have been partially sent.
struct Sending {
    group: Group,
    sent: usize,
}

enum Step {
    Send(Group),
    Progress,
    CatchUp(Revision),
    Wait,
}

impl Watcher {
    pub(super) fn new(
        hub: Arc<Shared>,
        slot: Slot,
        key_permit: OwnedSemaphorePermit,
        watch: Watch,
    ) -> Watcher {
        let present = hub.state.view().revision;
        let next = if watch.start_revision == 0 { present + 1 } else { watch.start_revision };
        let subscription = hub.subscription(watch, next);

        Watcher {
            hub,
            subscription,
            caller: Caller::Trusted,
            created: false,
            found: VecDeque::new(),
            sending: None,
            next_sub: 0,
            part_bytes: PART_BYTES,
            sent_revision: present.min(next - 1),
            last_sent: Instant::now(),
            tried_to_catch_up: false,
            queue: None,
            has_room: false,
            _slot: slot,
            _key_permit: key_permit,
        }
    }

    /// Sends revisions of up to `bytes` in one part. A reader that needs whole revisions must call this
    /// rather than reassemble them, because the parts that it collected would not count against the budget.
    pub fn split_only_above(&mut self, bytes: usize) {
        self.part_bytes = bytes.saturating_add(1);
    }

    /// Makes the watch wait for room in `queue` before each large output. Until then, it shares its events with the other
    /// watches, so a revision that wakes thousands of them is copied for only a few at a time.
    pub fn pace_by(&mut self, queue: Arc<WorkQueue>) {
        self.queue = Some(queue);
    }

    /// Makes the watch end as soon as `caller` may no longer read its keys.
    pub fn restrict_to(&mut self, caller: Caller) {
        self.caller = caller;
    }

    /// Returns a handle that requests progress reports from this watch.
    pub fn progress_request(&self) -> ProgressRequest {
        ProgressRequest { subscription: self.subscription.clone() }
    }

    /// Returns the next output. The first is always [`Output::Created`]. Revisions never decrease.
    /// Cancel-safe: dropping the future loses no output.
    ///
    /// # Errors
    /// `Compacted` if the history no longer holds the next events, `Stopped` if the state is
    /// damaged, a refusal, or the reason why the hub was closed. The watch has no further output after an
    /// error.
    pub async fn next(&mut self) -> Result<Output, Error> {
        let output = self.next_output().await?;
        // The state shows a revocation no later than the events after it, so none of them gets past this.
        self.check_permission()?;
        Ok(output)
    }

    fn check_permission(&self) -> Result<(), Error> {
        Ok(self.hub.state.check(&self.caller, Need::Read(&self.subscription.watch.keys))?)
    }

    async fn next_output(&mut self) -> Result<Output, Error> {
        if !self.created {
            return self.create();
        }

        loop {
            self.hub.check_open()?;

            // Finish the revision that has begun, because nothing may come between its parts.
            if self.sending.is_some() {
                match self.next_part().await? {
                    Some(part) => return Ok(part),
                    None => continue,
                }
            }

            match self.next_step() {
                Step::Send(group) => self.sending = Some(Sending { group, sent: 0 }),
                Step::Progress => return Ok(self.output(Output::Progress(self.sent_revision))),
                Step::CatchUp(next) => self.catch_up(next).await?,
                Step::Wait => {
                    self.check_permission()?;
                    self.wait().await;
                }
            }
        }
    }

    /// Returns the next part of the revision that is being sent. Returns `None` if its events first had to be read again.
    async fn next_part(&mut self) -> Result<Option<Output>, Error> {
        if self.sending.as_ref().is_some_and(|sending| sending.group.bytes > UNPACED_BYTES_MAX) {
            self.wait_for_room().await;
        }
        let Some(sending) = &mut self.sending else { return Ok(None) };

        let prev_kv = self.subscription.watch.prev_kv;
        let part_bytes = if sending.group.span != Span::WHOLE {
            sending.group.span.bytes_max
        } else if sending.sent > 0 {
            PART_BYTES
        } else {
            self.part_bytes
        };
        let Some(mut events) = sending.next_part(&self.hub, prev_kv, part_bytes).await? else {
            sending.restore(&self.hub, &self.subscription).await?;
            return Ok(None);
        };

        if sending.sent + events.len() < sending.group.count {
            shorten(&mut events);
        }
        sending.sent += events.len();

        // A large revision can continue in another group, so the end of this one need not complete it.
        let Group { revision, count, span, .. } = sending.group;
        debug_assert!(revision > self.sent_revision, "revision {revision} is sent twice or too late");
        let more = sending.sent < count || span.next_sub > 0;
        if sending.sent == count {
            self.sending = None;
        }
        if !more {
            self.sent_revision = revision;
        }

        Ok(Some(self.output(Output::Events { revision, events, more })))
    }

    /// Waits until the reader can build a large response, unless the watch has already waited for its next output.
    async fn wait_for_room(&mut self) {
        if let Some(queue) = self.queue.as_ref().filter(|_| !self.has_room) {
            queue.room().await;
        }
        self.has_room = true;
    }

    /// Returns the initial [`Output::Created`]. A compacted start revision is refused even if the ring still
    /// holds it, so that the outcome does not depend on what happens to be cached.
    fn create(&mut self) -> Result<Output, Error> {
        self.hub.check_open()?;

        let requested = self.subscription.watch.start_revision;
        let compacted = self.hub.state.view().compact_revision;
        if requested != 0 && requested < compacted {
            return Err(Error::Compacted { requested, compacted });
        }

        self.created = true;
        Ok(self.output(Output::Created(self.sent_revision)))
    }

    /// Records that `output` is being sent, which restarts the progress interval.
    fn output(&mut self, output: Output) -> Output {
        self.last_sent = Instant::now();
        self.tried_to_catch_up = false;
        self.has_room = false;
        output
    }

    fn next_step(&mut self) -> Step {
        // What the watch has found by itself is older than anything in its inbox.
        if let Some(group) = pop_and_shrink(&mut self.found) {
            return Step::Send(group);
        }

        // Read `dispatched` first. If the inbox of a synced subscription is empty afterwards, every event up
        // to that revision has been sent.
        let dispatched = self.hub.dispatched();
        let mut inbox = self.subscription.inbox.lock();
        inbox.is_waiting = false;
        if let Some(group) = inbox.pop() {
            return Step::Send(group);
        }

        let reached = match inbox.sync {
            SyncState::Synced { .. } => dispatched,
            SyncState::Unsynced { next } => next.saturating_sub(1).min(self.hub.state.view().revision),
        };
        self.sent_revision = self.sent_revision.max(reached);

        let interval = self.subscription.watch.progress_interval;
        let progress_due =
            inbox.progress_requested || interval.is_some_and(|interval| self.last_sent.elapsed() >= interval);
        match inbox.sync {
            // Nothing may come between the parts of a revision.
            SyncState::Unsynced { next } if self.next_sub > 0 => Step::CatchUp(next),
            // Catching up can take a while, so progress is reported between its steps. At least one
            // step runs between two reports, since the second would otherwise repeat the first.
            SyncState::Unsynced { next } if !progress_due || !self.tried_to_catch_up => Step::CatchUp(next),
            SyncState::Synced { .. } if !progress_due => {
                inbox.is_waiting = true;
                Step::Wait
            }
            _ => {
                inbox.progress_requested = false;
                Step::Progress
            }
        }
    }

    /// Waits until the inbox changes or the next progress report is due.
    async fn wait(&self) {
        let progress_due = async {
            match self.subscription.watch.progress_interval {
                Some(interval) => sleep_until(self.last_sent + interval.min(SLEEP_MAX)).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = self.subscription.changed.notified() => {}
            () = progress_due => {}
        }
    }

    /// Marks the subscription as synced if possible. Otherwise reads a batch of events starting at
    /// revision `next`.
    async fn catch_up(&mut self, next: Revision) -> Result<(), Error> {
        self.tried_to_catch_up = true;

        // The rest of a large revision is only in the history.
        if self.next_sub > 0 {
            let chunk = Chunk::part(next, self.next_sub, self.hub.part_bytes());
            let found = self.hub.history(self.subscription.clone(), chunk).await?;
            self.continue_with(found);
            return Ok(());
        }

        if self.hub.sync(&self.subscription, next) {
            return Ok(());
        }

        let found = match self.hub.recent(next) {
            Recent::Nothing => return Ok(()),
            Recent::Commits(commits)
                if self.queue.is_some() && !self.has_room && self.wants_many(&commits, next) =>
            {
                // The next step reads the ring again, because a waiting watch must not keep evicted commits in memory.
                drop(commits);
                self.wait_for_room().await;

                // A progress report must not come first, or the watch would have to wait again.
                self.tried_to_catch_up = false;
                return Ok(());
            }
            Recent::Commits(commits) => {
                let found = self.subscription.find(commits.iter().map(|commit| &**commit), next);
                // Drop the commits before yielding, because a stalled reader may never poll this watch again.
                drop(commits);
                if found.groups.is_empty() {
                    yield_now().await;
                }
                found
            }
            Recent::Gone(_) => {
                let (whole_bytes_max, part_bytes) = (self.part_bytes, self.hub.part_bytes());
                let chunk = Chunk { from: next, from_sub: 0, whole_bytes_max, part_bytes };
                self.hub.history(self.subscription.clone(), chunk).await?
            }
        };
        self.continue_with(found);
        Ok(())
    }

    /// Whether the watch would copy many events from `commits`, starting at revision `next`.
    fn wants_many(&self, commits: &[Arc<Commit>], next: Revision) -> bool {
        let subscription = &self.subscription;
        let events = commits.iter().flat_map(|commit| commit.revisions(next)).flatten();
        let mut wanted = events
            .filter(|event| subscription.watch.keys.contains(&event.kv.key) && subscription.wants(event));

        let mut bytes = 0;
        wanted.any(|event| {
            bytes += size(event);
            bytes > UNPACED_BYTES_MAX
        })
    }

    fn continue_with(&mut self, Found { groups, next }: Found) {
        self.next_sub = groups.back().map_or(0, |group| group.span.next_sub);
        self.found = groups;
        self.subscription.inbox.lock().sync = SyncState::Unsynced { next };
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.unsubscribe(&self.subscription);
    }
}

impl Sending {
    /// Returns the next part of the events, or `None` if the events or the part were discarded.
    /// Previous pairs are read one part at a time.
    async fn next_part(
        &self,
        hub: &Shared,
        prev_kv: bool,
        part_bytes: usize,
    ) -> Result<Option<Vec<WatchEvent>>, ReadError> {
        let from = self.sent;
        let is_quick =
            !prev_kv || (self.group.count - from <= INLINE_READS_MAX && !hub.state.has_slow_reads());
        if is_quick {
            let Some(events) = self.group.events.get() else { return Ok(None) };
            return part(&events[from..], prev_kv.then_some(&hub.state), part_bytes).map(Some);
        }

        // The part waits for the watch to be polled again, so it counts against the budget.
        let events = self.group.events.clone();
        let state = hub.state.clone();
        let budget = hub.budget.clone();
        let reading = read_with_permit(hub.prev_kv_permits.clone(), move || {
            let Some(events) = events.get() else { return Ok(None) };
            let part = part(&events[from..], Some(&state), part_bytes)?;
            let bytes: usize = part.iter().map(|event| size_of::<WatchEvent>() + wire_bytes(event)).sum();
            Ok(Some(budget.hold::<WatchEvent>(part.into(), bytes)))
        });

        let Some(held) = reading.await? else { return Ok(None) };
        Ok(held.get().map(|part| part.to_vec()))
    }

    /// Reads the events again if they were discarded. The ring and the history hold them in the same
    /// order, so `sent` stays valid.
    async fn restore(&mut self, hub: &Shared, subscription: &Arc<Subscription>) -> Result<(), Error> {
        if self.group.events.get().is_some() {
            return Ok(());
        }

        let Group { revision: requested, span, .. } = self.group;
        let found = match hub.recent(requested) {
            Recent::Commits(commits) if span == Span::WHOLE => {
                subscription.find(commits.first().map(|commit| &**commit), requested)
            }
            _ => {
                hub.history(subscription.clone(), Chunk::part(requested, span.from_sub, span.bytes_max))
                    .await?
            }
        };

        let Some(group) = found.groups.into_iter().find(|group| group.revision == requested) else {
            return Err(Error::Compacted { requested, compacted: hub.state.view().compact_revision });
        };
        self.group = group;
        Ok(())
    }
}

/// Upper bound for a timer: tokio cannot represent arbitrarily distant instants.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);

/// Builds a part of about `part_bytes` from the front of `events`, taking at least one event. If `state` is
/// given, each event includes its previous key-value pair.
fn part(
    events: &[Event],
    state: Option<&StateReader>,
    part_bytes: usize,
) -> Result<Vec<WatchEvent>, ReadError> {
    let mut part = Vec::new();
    let mut bytes = 0;
    for event in events {
        let prev_kv = state.map_or(Ok(None), |state| previous_pair(state, event))?;
        let event = WatchEvent { deleted: event.deleted, kv: event.kv.clone(), prev_kv };
        bytes += wire_bytes(&event);
        part.push(event);

        if bytes >= part_bytes {
            break;
        }
    }
    Ok(part)
}

/// Cuts a part at [`PART_BYTES`]. Once a revision has to be split, a larger part would only take more memory.
fn shorten(part: &mut Vec<WatchEvent>) {
    let mut bytes = 0;
    let last = part.iter().position(|event| {
        bytes += wire_bytes(event);
        bytes >= PART_BYTES
    });
    part.truncate(last.map_or(part.len(), |last| last + 1));
}

/// Returns an upper bound for the encoded size of an event.
pub fn wire_bytes(event: &WatchEvent) -> usize {
    let pairs = [Some(&event.kv), event.prev_kv.as_ref()].into_iter().flatten();
    pairs.map(|kv| PAIR_BYTES + kv.key.len() + kv.value.len()).sum()
}

/// Reads the pair that an event replaced or deleted. Returns `None` if there was none or it has
/// been compacted.
fn previous_pair(state: &StateReader, event: &Event) -> Result<Option<KeyValue>, ReadError> {
    let query = PageQuery {
        keys: &KeyRange::key(event.kv.key.clone()),
        revision: event.kv.mod_revision - 1,
        after: None,
        bytes_max: 1,
        keys_only: false,
    };

    match state.scan_page(&query) {
        Ok(page) => Ok(page.kvs.first().map(copy_pair)),
        Err(ReadError::Compacted { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
