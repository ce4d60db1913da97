//! Messages received on watches.

use quorate_types::{NodeId, Revision};

use super::{Nanos, Text};

/// A message received on a watch.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// Id of the watch. A watch keeps its id when it resumes on another member.
    pub watch: u64,
    /// Prefix of the watched keys.
    pub prefix: Text,
    /// Time of arrival.
    pub at: Nanos,
    /// Member that sent the message; 0 if unknown.
    pub node: NodeId,
    /// Content of the message.
    pub kind: DeliveryKind,
}

/// Content of a message on a watch.
#[derive(Clone, Debug, PartialEq)]
pub enum DeliveryKind {
    /// The watch was opened or resumed.
    Opened {
        /// First revision whose events will be delivered.
        from: Revision,
    },
    /// Events from one or more complete revisions, in order.
    Events(Vec<Event>),
    /// All events up to a revision have been delivered.
    Progress {
        /// The revision, inclusive.
        revision: Revision,
    },
    /// The watch was cancelled.
    Cancelled {
        /// Reason for the cancellation.
        why: Text,
        /// Oldest revision still available, if the watch needed events that were compacted.
        compacted: Option<Revision>,
    },
}

impl DeliveryKind {
    /// The reason of a cancellation by the client. The watch's id may then be used for a new watch.
    pub const CLOSED: &str = "closed";

    /// Like [`DeliveryKind::CLOSED`], but the client has first waited for the events of all acknowledged writes, on a
    /// healthy cluster. A watch that still lacks one has stalled.
    pub const DRAINED: &str = "drained";
}

/// A change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The key that changed.
    pub key: Text,
    /// New value; `None` if the key was deleted.
    pub value: Option<Text>,
    /// Revision of the change.
    pub revision: Revision,
    /// Revision at which the key was created; 0 if the event did not contain it.
    pub create_revision: Revision,
    /// Number of changes since the key was created; 0 for a deletion, or if the event did not
    /// contain it.
    pub version: u64,
    /// Previous value, if the watch requested it; `Some(None)` if there was none.
    pub previous: Option<Option<Text>>,
}
