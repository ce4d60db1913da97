//! The state of three members.

use quorate_model::{Lease, Leases, Position};

/// The ids of the members.
pub const IDS: [usize; 3] = [0, 1, 2];

/// A set of members, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Set(u8);

impl Set {
    pub const ALL: Set = Set(0b111);
    pub const NONE: Set = Set(0);

    pub fn of(ids: &[usize]) -> Set {
        Set::matching(|id| ids.contains(&id))
    }

    pub fn matching(is_in: impl Fn(usize) -> bool) -> Set {
        IDS.into_iter().filter(|id| is_in(*id)).fold(Set::NONE, Set::with)
    }

    /// All sets but the empty one.
    pub fn each() -> impl Iterator<Item = Set> {
        (1..=Set::ALL.0).map(Set)
    }

    pub fn has(self, id: usize) -> bool {
        self.0 & (1 << id) != 0
    }

    pub fn with(self, id: usize) -> Set {
        Set(self.0 | (1 << id))
    }

    pub fn without(self, id: usize) -> Set {
        Set(self.0 & !(1 << id))
    }

    pub fn ids(self) -> impl Iterator<Item = usize> {
        IDS.into_iter().filter(move |id| self.has(*id))
    }

    fn is_majority_of(self, voters: Set) -> bool {
        2 * (self.0 & voters.0).count_ones() > voters.0.count_ones()
    }
}

/// The voters. The two sets differ during joint consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Voters {
    pub old: Set,
    pub new: Set,
}

impl Voters {
    pub fn only(voters: Set) -> Voters {
        Voters { old: voters, new: voters }
    }

    pub fn is_joint(self) -> bool {
        self.old != self.new
    }

    pub fn have_quorum_in(self, members: Set) -> bool {
        members.is_majority_of(self.old) && members.is_majority_of(self.new)
    }

    pub fn have_in_both(self, id: usize) -> bool {
        self.old.has(id) && self.new.has(id)
    }
}

/// A log entry. Each one counts as a write, and carries the voters that are in effect from it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: u8,
    pub voters: Voters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Follower,
    Candidate { votes: Set, by_transfer: bool },
    Leader { is_handing_over: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    pub term: u8,
    pub voted_for: Option<u8>,
    pub role: Role,
    /// Entry 0 founds the cluster.
    pub log: Vec<Entry>,
    /// The member may have applied, and shown to clients, anything up to this index.
    pub commit: u8,
    /// The ticks until the member may vote or campaign.
    pub promise: u8,
    pub leases: Leases,
    /// The answer from each source that is on its way to this member.
    pub answers: [Option<Lease>; 2],
    /// The index that this member must acknowledge before the leader answers its request for a grant.
    pub due: Option<u8>,
}

impl Member {
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    /// Whether the member leads, and accepts writes and reads.
    pub fn serves(&self) -> bool {
        self.role == Role::Leader { is_handing_over: false }
    }

    /// The member for which this one has voted, or which it follows.
    pub fn chosen(&self) -> Option<usize> {
        self.voted_for.map(usize::from)
    }

    pub fn last_index(&self) -> u8 {
        self.log.len() as u8 - 1
    }

    pub fn last_entry(&self) -> Entry {
        self.log[self.log.len() - 1]
    }

    pub fn voters(&self) -> Voters {
        self.last_entry().voters
    }

    /// An index in the member's current term.
    pub fn at(&self, index: u8) -> Position {
        (self.term.into(), index.into())
    }

    /// The index of a leader's first entry.
    pub fn first_of_term(&self) -> u8 {
        self.log.iter().take_while(|entry| entry.term < self.term).count() as u8
    }

    /// The highest index that any follower has acknowledged to this leader.
    pub fn highest_received(&self) -> u8 {
        let received = IDS.map(|id| self.leases.received(id)).into_iter();
        received
            .filter(|(term, _)| *term == u64::from(self.term))
            .map(|(_, index)| index as u8)
            .max()
            .unwrap_or(0)
    }

    /// The oldest state that a local read may return now, as an index.
    pub fn local_read(&self) -> Option<u8> {
        let needed = self.leases.read_index()? as u8;
        (needed <= self.commit).then_some(needed)
    }
}

/// A follower's request for a read index, on its way to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Question {
    pub from: u8,
    pub to: u8,
    /// The term in which the follower had voted for the leader, or 0.
    pub voted_term: u8,
    /// What clients had seen when the read began.
    pub shown: u8,
}

/// The rounds in which a leader asks the voters for their votes (`raft/confirmation`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Rounds {
    pub leader: u8,
    pub term: u8,
    /// The members whose answers count.
    pub confirmed_by: Set,
    /// `None` until the read arrives. Earlier rounds may be answered meanwhile.
    pub read: Option<Read>,
}

/// A read that waits for the voters' answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Read {
    pub index: u8,
    pub voters: Voters,
    /// What clients had seen when the read began.
    pub shown: u8,
}

impl Rounds {
    /// Returns the read once a quorum has confirmed it.
    pub fn confirmed(self) -> Option<Read> {
        self.read.filter(|read| read.voters.have_quorum_in(self.confirmed_by))
    }
}

/// How often each event may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    pub writes: u8,
    pub campaigns: u8,
    pub restarts: u8,
    pub transfers: u8,
    /// Ticks that some clocks miss. At most one, which is the drift that the leases allow for.
    pub drifts: u8,
    pub questions: u8,
    pub rounds: u8,
}

impl Budget {
    /// Whether reads rely on leases. The other kinds of reads do not affect leases, so a search has one kind.
    pub fn has_leases(self) -> bool {
        self.questions == 0 && self.rounds == 0
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cluster {
    pub members: [Member; 3],
    pub left: Budget,
    /// The term of a leader that has sent the message which transfers leadership. It may arrive at any time.
    pub transfer: Option<u8>,
    pub question: Option<Question>,
    pub rounds: Option<Rounds>,
    /// The ticks for which grants have kept the next entry from being committed.
    pub stalled: u8,
}

impl Cluster {
    /// The highest index that a client may have seen on one of these members, by a write or a read.
    pub fn shown_by(&self, members: Set) -> u8 {
        members.ids().map(|id| self.members[id].commit).max().unwrap_or(0)
    }

    /// A cluster in which member 0 leads, and everything is committed.
    pub fn new(voters: Set, left: Budget) -> Cluster {
        let member = |id| Member {
            term: 1,
            voted_for: Some(0),
            role: if id == 0 { Role::Leader { is_handing_over: false } } else { Role::Follower },
            log: vec![Entry { term: 1, voters: Voters::only(voters) }],
            commit: 0,
            promise: 0,
            leases: Leases::default(),
            answers: [None; 2],
            due: None,
        };
        Cluster { members: IDS.map(member), left, transfer: None, question: None, rounds: None, stalled: 0 }
    }
}
