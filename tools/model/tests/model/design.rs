//! What is checked: the bounds of a search, and the protections that it can leave out.

use crate::state::{Budget, Set};

/// A rule that keeps reads fresh, or writes going. The search must find a counterexample without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The leader's lease is shorter than the promises by the drift.
    LeaseMargin,
    /// The lease follows from the shortest promise, not from the leader's own.
    ShortestPromise,
    /// A restarted member does not vote for the length of its promise.
    VoteGuard,
    /// A read index is at least the index of the leader's first entry.
    FirstEntry,
    /// A follower's question counts as an acknowledgement only if it has voted for the leader.
    QuestionHasVote,
    /// The question saves the round only if the two members are a quorum.
    QuestionIsQuorum,
    /// A voter's answer confirms a read only if it was given after the read arrived.
    AnswerAfterRead,
    /// The answer counts only if the voter's newest vote is for the leader, in the leader's term.
    AnswerHasVote,
    /// Answers confirm a commit index only if the entry there has the leader's term.
    CommitOfOwnTerm,
    /// A leader that is losing its vote has no lease.
    LeaderKeepsVote,
    /// The leader's reads see every commit that it has announced.
    Disclosure,
    /// A vote voids the lease.
    VoidOnVote,
    /// A transfer voids the lease.
    VoidOnTransfer,
    /// A membership entry voids the lease.
    VoidOnMembership,
    /// Voiding also covers a lease that is on its way.
    VoidRequests,
    /// A lease counts from the request, not from the answer.
    CountFromRequest,
    /// A grant is shorter than the leader's lease by the drift.
    GrantMargin,
    /// Commits wait for the members that hold a grant.
    Gate,
    /// A borrower's reads see every entry that it has acknowledged.
    Receipts,
    /// That includes the entries that it acknowledged before a restart.
    ReceiptsBeforeRestart,
    /// A former leader's vote waits until its grants have ended.
    VoteAfterGrants,
    /// A leader that is elected again still waits for its earlier grants.
    GrantsOutliveTerm,
    /// A transfer waits until the grants have ended.
    TransferAfterGrants,
    /// A leader that is the only voter grants nothing.
    NoGrantAlone,
    /// A leader grants nothing during joint consensus.
    NoGrantWhileJoint,
    /// A member that lags gets no new grant.
    NoGrantToLaggard,
}

/// One search.
#[derive(Clone, Copy, Debug)]
pub struct Design {
    /// The first voters. The other members are read replicas.
    pub voters: Set,
    /// The voters after a membership change. Equal to `voters` if there is none.
    pub goal: Set,
    /// The members that have local reads on.
    pub borrowers: Set,
    /// The promise of each member, in ticks.
    pub promises: [u8; 3],
    pub budget: Budget,
    pub without: Option<Protection>,
}

impl Design {
    /// Three voters, of which none borrows.
    pub fn new(budget: Budget) -> Design {
        Design {
            voters: Set::ALL,
            goal: Set::ALL,
            borrowers: Set::NONE,
            promises: [3; 3],
            budget,
            without: None,
        }
    }

    pub fn borrowing(self, borrowers: &[usize]) -> Design {
        Design { borrowers: Set::of(borrowers), ..self }
    }

    pub fn changing(self, voters: &[usize], goal: &[usize]) -> Design {
        Design { voters: Set::of(voters), goal: Set::of(goal), ..self }
    }

    pub fn has(&self, protection: Protection) -> bool {
        self.without != Some(protection)
    }

    /// The ticks that a protection against drift subtracts.
    pub fn margin(&self, protection: Protection) -> u64 {
        self.has(protection).into()
    }
}
