//! The lease that this member holds, and what a read under it must see.

use std::time::Duration;

use quorate_common::env::Moment;
use quorate_types::mutant::Mutant;

use super::{Cause, Event, Position, ReadLeases};

/// A lease that is in demand is renewed once `1 / RENEWALS` of it has passed.
const RENEWALS: u32 = 3;

/// Where a lease comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOrigin {
    /// A quorum has acknowledged this member as its leader.
    Quorum,
    /// The leader has granted the rest of its own lease.
    Leader,
}

/// The terms of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    /// The leader's term, and an index that covers everything that was committed before the request.
    pub floor: Position,
    /// Counted from before the request, because the answer may have been delayed.
    pub duration: Duration,
    /// Whether other members may borrow it.
    pub is_lendable: bool,
}

/// A request for a lease. Create it before anything is sent.
pub struct Request {
    source: LeaseOrigin,
    began: Moment,
    voidings: u64,
}

#[derive(Default)]
pub(super) struct HeldLease {
    lease: Option<Running>,
    /// Counts the times that the lease was voided. The answer to an earlier request is void too.
    voidings: u64,
    /// The highest position that another member may make visible to its clients because of a message from this
    /// member. A read under the lease must see at least this position.
    exposed: Position,
}

#[derive(Clone, Copy)]
pub(super) struct Running {
    pub terms: Lease,
    source: LeaseOrigin,
    began: Moment,
}

impl Running {
    pub fn ends(&self) -> Moment {
        self.began + self.terms.duration
    }
}

impl HeldLease {
    pub fn valid_at(&self, now: Moment) -> Option<Running> {
        self.lease.filter(|lease| now < lease.ends())
    }
}

impl ReadLeases {
    /// Returns the index that a read must see, if this member holds a lease and `is_applied` accepts the index.
    /// Nothing beyond that index is visible on any member, other than what this one has applied.
    pub fn read_index(&self, is_applied: impl FnOnce(u64) -> bool) -> Option<u64> {
        let now = self.env.now();
        let held = self.held.read();
        let lease = held.valid_at(now)?;
        let exposed = held.exposed;
        drop(held);

        // A position from a later term belongs to a newer leader, whose commits this lease does not cover.
        let Position { term, index } = lease.terms.floor.max(exposed);
        if term != lease.terms.floor.term || !is_applied(index) {
            return None;
        }

        self.report(Event::Read(lease.source, index));
        Some(index)
    }

    /// Begins a request for a lease.
    pub fn ask(&self, source: LeaseOrigin) -> Request {
        self.report(Event::Asked(source));
        Request { source, began: self.env.now(), voidings: self.held.read().voidings }
    }

    /// Holds the lease that answers a request, unless leases were voided in the meantime.
    pub fn hold(&self, Request { source, began, voidings }: Request, terms: Lease) {
        debug_assert!(
            source == LeaseOrigin::Quorum || !terms.is_lendable,
            "a borrowed lease must not be lent on"
        );

        let mut held = self.held.write();
        self.report(Event::Answered(source, terms));
        if held.voidings == voidings {
            held.lease = Some(Running { terms, source, began });
        }
    }

    /// Gives up the lease, and any that is on its way. Call this before the cause takes effect.
    pub fn void(&self, cause: Cause) {
        self.report(Event::Voided(cause));

        let is_ignored = match cause {
            Cause::Vote => Mutant::LeaseSurvivesVote.is_on(),
            Cause::Membership => Mutant::LeaseSurvivesMembership.is_on(),
            Cause::Transfer => Mutant::LeaseSurvivesTransfer.is_on(),
            Cause::Recall => false,
        };
        if cause == Cause::Vote && Mutant::GrantsForgotten.is_on() {
            *self.grants.lock() = Default::default();
        }

        if !is_ignored {
            let mut held = self.held.write();
            held.lease = None;
            held.voidings += 1;
        }
    }

    /// Records a commit that the leader is about to announce. A follower may apply and show the entries before the
    /// leader does, which waits for its own disk.
    pub fn disclose(&self, commit: Position) {
        self.report(Event::Disclosed(commit));
        if !Mutant::DisclosureIgnored.is_on() {
            self.expose(commit);
        }
    }

    /// Records entries that this follower is about to acknowledge. The leader may then commit them, and this member
    /// would learn that only later.
    pub fn acknowledge(&self, last: Position) {
        self.report(Event::Acknowledged(last));
        if !Mutant::ReceiptIgnored.is_on() {
            self.expose(last);
        }
    }

    fn expose(&self, position: Position) {
        let mut held = self.held.write();
        held.exposed = held.exposed.max(position);
    }

    /// Whether this member holds a lease, its own or a borrowed one.
    pub fn is_held(&self) -> bool {
        self.held.read().valid_at(self.env.now()).is_some()
    }

    /// The rest of the grant that this member has borrowed, if it has one.
    pub fn borrowed_for(&self) -> Option<Duration> {
        let now = self.env.now();
        let lease = self.held.read().valid_at(now)?;
        (lease.source == LeaseOrigin::Leader).then(|| lease.ends().since(now))
    }

    /// Asks for a renewal of the leader's lease, unless it is recent.
    pub fn keep_fresh(&self) {
        let now = self.env.now();
        let is_recent = |lease: Running| now.since(lease.began) < lease.terms.duration / RENEWALS;
        if !self.held.read().lease.is_some_and(is_recent) {
            self.renewal.notify_one();
        }
    }

    /// Waits until [`keep_fresh`](Self::keep_fresh) asks for a renewal.
    pub async fn renewal_wanted(&self) {
        self.renewal.notified().await;
    }
}
