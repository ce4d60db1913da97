//! Reports each decision about a lease, so that the simulator can compare it with the model.

use quorate_types::NodeId;

use super::{Lease, LeaseOrigin, Position, ReadLeases};

/// Receives the events of one member. It runs under the locks of the leases, and must not call the member.
pub type Observer = Box<dyn Fn(Event) + Send + Sync>;

/// Why a member gives up its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The member is about to store a vote, so another member may become the leader.
    Vote,
    /// The member is about to store a membership. The new voters may have promised nothing.
    Membership,
    /// The member is about to hand over leadership, which releases the voters from their promises.
    Transfer,
    /// The member's leader has recalled the grant.
    Recall,
}

/// Something that a member has learned or done.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Asked(LeaseOrigin),
    Answered(LeaseOrigin, Lease),
    Voided(Cause),
    /// The leader announces a commit.
    Disclosed(Position),
    /// A follower acknowledges entries.
    Acknowledged(Position),
    /// A read is served from the lease, once this index is applied.
    Read(LeaseOrigin, u64),
    /// The leader has received a member's acknowledgement.
    Received(NodeId, Position),
    /// The gate has let an acknowledgement through to Raft.
    Passed(Position),
    Granted(NodeId, Lease),
    /// A borrower has confirmed that it has given up its grant.
    Recalled(NodeId),
    /// The member sends a vote for another member, or the message that transfers leadership.
    Yielded,
}

impl ReadLeases {
    /// Sets the observer, unless there is one already.
    pub fn observe(&self, observer: Observer) {
        self.observer.get_or_init(|| observer);
    }

    pub(super) fn report(&self, event: Event) {
        if let Some(observer) = self.observer.get() {
            observer(event);
        }
    }
}
