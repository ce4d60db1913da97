//! A subscription: the filter and the bounded inbox that the dispatcher and one watch share.

use std::{collections::VecDeque, sync::Arc};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_store::state::Event;
use quorate_types::{KeyValue, Revision, Watch};
use tokio::sync::Notify;

use super::{
    IDLE_QUEUE_SLOTS, INBOX_BYTES_MAX, INBOX_REVISIONS_MAX,
    budget::{Budget, Buffered, Charge},
    ring::{Commit, size},
};

/// The part of its revision that a [`Group`] covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The position of the first event in the revision.
    pub from_sub: u32,
    /// The position at which the next part begins, or 0 if none follows.
    pub next_sub: u32,
    /// The bound with which the history was read. The same bound yields the same part again.
    pub bytes_max: usize,
}

impl Span {
    pub const WHOLE: Span = Span { from_sub: 0, next_sub: 0, bytes_max: usize::MAX };
}

/// The events of one revision that a watch sends.
pub struct Group {
    pub revision: Revision,
    /// The events, shared by all watches that send the same ones.
    pub events: Arc<Buffered<Event>>,
    /// The number of events.
    pub count: usize,
    pub bytes: usize,
    pub span: Span,
    /// Charges the budget for the group's slot in an inbox. The shared events are charged separately, once.
    _charge: Option<Charge>,
}

impl Group {
    /// Groups events of a single revision. Returns `None` if there are none.
    pub fn new(events: Arc<[Event]>, budget: &Arc<Budget>) -> Option<Group> {
        let revision = events.first()?.kv.mod_revision;
        debug_assert!(events.iter().all(|event| event.kv.mod_revision == revision));

        let bytes = events.iter().map(size).sum();
        let count = events.len();

        let events = Arc::new(budget.hold(events, bytes));
        Some(Group { revision, events, count, bytes, span: Span::WHOLE, _charge: None })
    }

    /// Returns a group for another watch, without copying or measuring the events again.
    pub fn share(&self) -> Group {
        Group { events: self.events.clone(), _charge: None, ..*self }
    }

    fn charged(self, budget: &Arc<Budget>) -> Group {
        Group { _charge: Some(budget.charge(size_of::<Group>())), ..self }
    }
}

/// Removes the oldest group, and shrinks a mostly empty queue: the budget does not count unused capacity.
pub fn pop_and_shrink(groups: &mut VecDeque<Group>) -> Option<Group> {
    let group = groups.pop_front()?;
    if groups.len() <= groups.capacity() / 4 {
        groups.shrink_to(IDLE_QUEUE_SLOTS.max(2 * groups.len()));
    }
    Some(group)
}

/// The result of one catch-up step.
pub struct Found {
    pub groups: VecDeque<Group>,
    /// The revision to continue from.
    pub next: Revision,
}

/// Copies an event, so that it does not keep a whole message or storage block in memory.
pub fn copy_event(event: &Event) -> Event {
    Event { kv: copy_pair(&event.kv), ..*event }
}

/// Copies a pair, so that it does not keep a whole message or storage block in memory.
pub fn copy_pair(kv: &KeyValue) -> KeyValue {
    let KeyValue { key, value, .. } = kv;

    let mut both = BytesMut::with_capacity(key.len() + value.len());
    both.extend_from_slice(key);
    both.extend_from_slice(value);

    let mut value = both.freeze();
    let key: Bytes = value.split_to(key.len());
    KeyValue { key, value, ..*kv }
}

/// Whether the dispatcher delivers events to a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncState {
    /// The dispatcher delivers every event of revision `from` and later. `from` may be in the
    /// future.
    Synced { from: Revision },
    /// The watch itself must read the events of revision `next` and later.
    Unsynced { next: Revision },
}

/// Events that the dispatcher has delivered and the watch has not sent yet.
pub struct Inbox {
    pub sync: SyncState,
    /// Whether a requested progress report is still pending.
    pub progress_requested: bool,
    /// Whether the watch has sent everything that it has taken from here, or has found by itself.
    pub is_waiting: bool,
    groups: VecDeque<Group>,
    bytes: usize,
}

impl Inbox {
    /// Removes the oldest group.
    pub fn pop(&mut self) -> Option<Group> {
        let group = pop_and_shrink(&mut self.groups)?;
        self.bytes -= group.bytes;
        debug_assert!(!self.groups.is_empty() || self.bytes == 0);
        Some(group)
    }
}

/// The part of a watch that the dispatcher sees.
pub struct Subscription {
    pub id: u64,
    pub watch: Watch,
    /// The delivered events. The dispatcher waits for this lock: hold it only briefly.
    pub inbox: Mutex<Inbox>,
    /// Notified when the inbox changes.
    pub changed: Notify,
    budget: Arc<Budget>,
}

impl Subscription {
    /// Creates an unsynced subscription whose watch begins at revision `next`.
    pub fn new(id: u64, watch: Watch, next: Revision, budget: Arc<Budget>) -> Subscription {
        let inbox = Inbox {
            sync: SyncState::Unsynced { next },
            progress_requested: false,
            is_waiting: false,
            groups: VecDeque::new(),
            bytes: 0,
        };
        Subscription { id, watch, inbox: Mutex::new(inbox), changed: Notify::new(), budget }
    }

    /// Returns whether the watch asked for this kind of event. Does not check the key.
    pub fn wants(&self, event: &Event) -> bool {
        if event.deleted { !self.watch.no_delete } else { !self.watch.no_put }
    }

    /// Selects the events that match this subscription, starting at revision `next`, until the size
    /// limit for one catch-up step is reached.
    pub fn find<'a>(&self, commits: impl IntoIterator<Item = &'a Commit>, next: Revision) -> Found {
        let mut found = Found { groups: VecDeque::new(), next };
        let bytes_max = self.budget.catch_up_bytes();
        let mut bytes = 0;
        for commit in commits {
            for events in commit.revisions(next) {
                if bytes >= bytes_max {
                    found.next = events.first().map_or(found.next, |event| event.kv.mod_revision);
                    return found;
                }

                if let Some(group) = self.select(events) {
                    bytes += group.bytes;
                    found.groups.push_back(group);
                }
            }
            found.next = commit.end;
        }
        found
    }

    /// Selects the matching events of one revision.
    fn select(&self, events: &[Event]) -> Option<Group> {
        let matching =
            events.iter().filter(|event| self.watch.keys.contains(&event.kv.key) && self.wants(event));
        Group::new(matching.map(copy_event).collect(), &self.budget)
    }

    /// Delivers the events of a revision. If the inbox is full, the subscription becomes unsynced
    /// at this revision. Returns whether it is still synced.
    pub fn offer(&self, group: Group) -> bool {
        let mut inbox = self.inbox.lock();
        match inbox.sync {
            SyncState::Synced { from } if group.revision >= from => {}
            SyncState::Synced { .. } => return true,
            SyncState::Unsynced { .. } => return false,
        }
        debug_assert!(inbox.groups.back().is_none_or(|last| last.revision < group.revision));

        // An empty inbox accepts any revision, so that one large revision does not unsync a watch that keeps up.
        let is_full = inbox.groups.len() >= INBOX_REVISIONS_MAX
            || inbox.bytes + group.bytes > INBOX_BYTES_MAX
            || !self.budget.has_room(group.bytes);
        let is_accepted = inbox.groups.is_empty() || !is_full;
        if is_accepted {
            inbox.bytes += group.bytes;
            inbox.groups.push_back(group.charged(&self.budget));
        } else {
            inbox.sync = SyncState::Unsynced { next: group.revision };
        }

        self.changed.notify_one();
        is_accepted
    }

    /// Marks the subscription as unsynced: the dispatcher delivers no event of revision `next` or later.
    pub fn unsync(&self, next: Revision) {
        let mut inbox = self.inbox.lock();
        if let SyncState::Synced { from } = inbox.sync {
            inbox.sync = SyncState::Unsynced { next: from.max(next) };
        }
        self.changed.notify_one();
    }
}

/// Requests progress reports from a watch.
#[derive(Clone)]
pub struct ProgressRequest {
    pub(super) subscription: Arc<Subscription>,
}

impl ProgressRequest {
    /// Asks the watch to report its progress after the events that it has already received.
    /// Requests that arrive before the report is sent are coalesced.
    pub fn send(&self) {
        self.subscription.inbox.lock().progress_requested = true;
        self.subscription.changed.notify_one();
    }

    /// Whether the watch has sent all matching events that were dispatched before this call.
    pub fn is_idle(&self) -> bool {
        let inbox = self.subscription.inbox.lock();
        inbox.is_waiting && inbox.groups.is_empty() && matches!(inbox.sync, SyncState::Synced { .. })
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::KeyRange;

    use super::*;

    #[test]
    fn an_inbox_shrinks_as_it_is_drained() {
        let budget = Arc::new(Budget::new(&crate::Bounds::new(1, 1 << 20)));
        let events = Arc::new(budget.hold::<Event>(Vec::new().into(), 0));
        let group = Group { revision: 1, events, count: 0, bytes: 0, span: Span::WHOLE, _charge: None };
        let subscription = Subscription::new(1, Watch::new(KeyRange::all()), 1, budget);
        let mut inbox = subscription.inbox.lock();
        inbox.groups.extend((0..INBOX_REVISIONS_MAX).map(|_| group.share()));
        while inbox.pop().is_some() {
            assert!(inbox.groups.capacity() <= IDLE_QUEUE_SLOTS.max(4 * inbox.groups.len()));
        }
    }
}
