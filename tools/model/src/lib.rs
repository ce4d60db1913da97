//! The rules of read leases, as the steps of one member (docs/adr/0027-local-reads.md).
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! They have two users. `tests/model` combines them with Raft, clocks and faults, and checks every reachable
//! state for a stale read. The simulator replays through them what real members do, so that the code cannot
//! drift away from what was checked.
//!
//! Time is a number without a unit. All timers count from the present, so states that differ only in their
//! absolute time are equal.

/// A leader's term, and an index in its log. Positions are ordered by term first.
pub type Position = (u64, u64);

/// Where a lease comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LeaseOrigin {
    /// A quorum has acknowledged this member as its leader.
    Quorum,
    /// The leader has granted the rest of its own lease.
    Leader,
}

/// The right to read locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The term of the lease, and the index that a read must see.
    pub floor: Position,
    /// How long it lasts.
    pub duration: u64,
    /// Whether other members may borrow it.
    pub is_lendable: bool,
}

/// What a leader knows about another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Follower {
    received: Position,
    /// The time until its grant ends.
    granted: u64,
}

/// The lease that a member holds, and the grants that it has made. A restart resets all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Leases {
    held: Option<Lease>,
    /// The age of the open request to each source.
    asked: [Option<u64>; 2],
    /// The highest position that another member may show because of a message from this one.
    exposed: Position,
    /// The highest position that Raft may count towards a commit.
    passed: Position,
    /// The other members, by id.
    followers: Vec<Follower>,
}

impl Leases {
    /// Lets time pass on the member's clock.
    pub fn elapse(&mut self, time: u64) {
        let rest = |lease: Lease| Lease { duration: lease.duration.saturating_sub(time), ..lease };
        self.held = self.held.map(rest).filter(|lease| lease.duration > 0);
        self.asked.iter_mut().flatten().for_each(|age| *age += time);
        for follower in &mut self.followers {
            follower.granted = follower.granted.saturating_sub(time);
        }
    }

    /// Begins to ask for a lease. Its duration counts from now.
    pub fn ask(&mut self, source: LeaseOrigin) {
        self.asked[source as usize] = Some(0);
    }

    /// The age of the open request to `source`.
    pub fn asked(&self, source: LeaseOrigin) -> Option<u64> {
        self.asked[source as usize]
    }

    /// Ignores the answer to the open request to `source`.
    pub fn cancel(&mut self, source: LeaseOrigin) {
        self.asked[source as usize] = None;
    }

    /// Takes the answer to a request, unless the request was cancelled.
    pub fn obtain(&mut self, source: LeaseOrigin, lease: Lease) {
        if let Some(age) = self.asked[source as usize].take() {
            let duration = lease.duration.saturating_sub(age);
            self.held = (duration > 0).then_some(Lease { duration, ..lease });
        }
    }

    /// Gives up the lease that the member holds.
    pub fn release(&mut self) {
        self.held = None;
    }

    /// Gives up the lease, and any that is on its way. A member does this before it stores a vote or a
    /// membership, before it hands over leadership, and when its leader recalls the grant.
    pub fn void(&mut self) {
        self.release();
        self.cancel(LeaseOrigin::Quorum);
        self.cancel(LeaseOrigin::Leader);
    }

    /// Notes that the member is about to announce a commit as the leader, or to acknowledge entries as a
    /// follower.
    pub fn expose(&mut self, position: Position) {
        self.exposed = self.exposed.max(position);
    }

    /// The index that a local read must see. `None` without a lease.
    pub fn read_index(&self) -> Option<u64> {
        let floor = self.held?.floor;
        let (term, index) = floor.max(self.exposed);
        (term == floor.0).then_some(index)
    }

    /// Notes that `member` has acknowledged the log up to `position`.
    pub fn record_receipt(&mut self, member: usize, position: Position) {
        let follower = self.follower(member);
        follower.received = follower.received.max(position);
    }

    /// The highest position that `member` has acknowledged.
    pub fn received(&self, member: usize) -> Position {
        self.followers.get(member).map_or((0, 0), |follower| follower.received)
    }

    /// Whether Raft may count acknowledgements up to `position`: no member with a grant would miss it.
    pub fn may_pass(&self, position: Position) -> bool {
        let is_waited_for = |follower: &Follower| follower.granted > 0 && follower.received < position;
        position <= self.passed || !self.followers.iter().any(is_waited_for)
    }

    /// Lets Raft count acknowledgements up to `position`.
    pub fn pass(&mut self, position: Position) {
        self.passed = self.passed.max(position);
    }

    /// Grants the rest of the lease to a member that follows this one in `term`. The caller subtracts the drift.
    pub fn grant(&mut self, member: usize, term: u64) -> Option<Lease> {
        let held = self.held.filter(|held| held.is_lendable && held.floor.0 == term)?;
        let follower = self.follower(member);
        follower.granted = follower.granted.max(held.duration);
        Some(Lease { floor: held.floor.max(self.passed), is_lendable: false, ..held })
    }

    /// Notes that `member` has given up its grant.
    pub fn recalled(&mut self, member: usize) {
        self.follower(member).granted = 0;
    }

    /// Whether `member` may still hold a grant.
    pub fn has_granted_to(&self, member: usize) -> bool {
        self.followers.get(member).is_some_and(|follower| follower.granted > 0)
    }

    /// Whether the member may help another one to become the leader, with a vote or a transfer.
    pub fn may_yield(&self) -> bool {
        self.followers.iter().all(|follower| follower.granted == 0)
    }

    fn follower(&mut self, member: usize) -> &mut Follower {
        if self.followers.len() <= member {
            self.followers.resize(member + 1, Follower::default());
        }
        &mut self.followers[member]
    }
}
