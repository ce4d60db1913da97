//! Known bugs that can be switched on, to prove that the simulator and the checker catch them.
//!
//! They require the `mutants` feature, which no release enables. Without it, `Mutant::is_on` is the constant
//! `false`, and the compiler removes the bugs. `tests/sim/gallery.rs` lists the runs that catch each.
//!
//! An *origin* is the system or paper in which a similar bug or hazard was described. The other bugs come from Quorate's own
//! development.

use std::sync::atomic::{AtomicU8, Ordering};

/// The bug that is switched on, as its number + 1. 0 means none.
static CHOSEN: AtomicU8 = AtomicU8::new(0);

/// A known bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutant {
    /// A restarted leader campaigns at once, although the read leases that it has granted may still be valid.
    /// Origin: openraft.
    LeaderRestored,
    /// A restarted voter votes immediately, although it may have promised a lease to the leader before the
    /// restart.
    /// Origin: openraft.
    VoteUnguarded,
    /// A member applies entries that its own log has not synced yet.
    /// Origin: openraft.
    ApplyBeforeDurable,
    /// A restarted member forgets its committed position and serves reads from a state that is older than the
    /// one it served before the restart.
    CommittedPositionForgotten,
    /// A leader serves a linearizable read without confirming its leadership with a quorum.
    /// Origin: etcd.
    ReadWithoutRound,
    /// A read joins a ReadIndex round that began before the read arrived.
    /// Origin: etcd.
    RoundShared,
    /// A voter's answer to an earlier round confirms a later one.
    EarlierAnswerCounted,
    /// A command from the previous leader expires a lease that the new leader has renewed.
    /// Origin: etcd.
    ExpiredByOldLeader,
    /// Snapshots omit the stored responses of sessions.
    SessionsForgotten,
    /// The age of a staleness bound is counted from when the leader's answer arrived, not from when the
    /// request was sent.
    StalenessFromReceipt,
    /// Writes are applied without checking their guards.
    /// Origin: etcd 3.4.3 (Jepsen).
    GuardIgnored,
    /// The leader and its followers acknowledge entries before they are durable.
    /// Origin: etcd.
    AcknowledgedBeforeDurable,
    /// A new leader serves reads before the first entry of its term is committed.
    /// Origin: etcd, RedisRaft.
    FirstCommitUnawaited,
    /// A leader trusts its lease after its machine was suspended.
    /// Origin: openraft.
    SuspensionIgnored,
    /// A leader that has lost its quorum does not check whether it was replaced, and keeps the followers it
    /// can still reach from electing a new leader.
    /// Origin: openraft.
    QuorumUnprobed,
    /// Watches are not notified when a snapshot replaces the state.
    /// Origin: etcd.
    SnapshotWithoutWatchEvent,
    /// The leader stops waiting for a proposed lease expiry whose outcome is unknown, although the
    /// expiry may still be committed.
    ExpiryOutcomeIgnored,
    /// A leader uses its lease for the full promised time, without a margin for clock drift.
    /// Origin: openraft.
    LeaseWithoutMargin,
    /// A vote is sent before it is durable, so a restarted member can vote twice in a term.
    /// Origin: Raft paper, figure 2; openraft in Databend.
    VoteNotPersisted,
    /// The applied position is written separately, after the data.
    /// Origin: etcd.
    AppliedPositionSeparate,
    /// A restarted member applies its last entry again.
    /// Origin: etcd.
    AppliedTwice,
    /// A lock waiter does not check whether its own queue entry still exists.
    /// Origin: etcd.
    LockToDeadSession,
    /// Releasing a lock does not compare the fencing token.
    /// Origin: etcd.
    UnlockWithoutToken,
    /// A watch that moves to another member resumes at that member's current revision and misses
    /// events.
    /// Origin: etcd.
    WatchGap,
    /// A watch that moves to another member resumes at the last delivered revision, not after it,
    /// and repeats events.
    /// Origin: etcd.
    WatchRepeatsEvents,
    /// A follower serves linearizable reads from its local state, without asking the leader.
    /// Origin: Consul's default reads, ZooKeeper.
    StaleFollower,
    /// A client without a session retries a write whose outcome is unknown.
    /// Origin: jetcd 0.8.2 (Jepsen).
    RetriedWithoutSession,
    /// A client without a session sends a write to a second member while the first is silent.
    /// Origin: jetcd 0.8.2 (Jepsen).
    HedgedWithoutSession,
    /// Compaction also removes versions that are visible at the oldest readable revision.
    /// Origin: etcd.
    CompactionTooFar,
    /// A leader treats one follower's read-index request as the acknowledgement of a quorum, in a
    /// cluster of any size.
    RequestCountsAsQuorum,
    /// Quorums are counted among the founding members, although the membership has since changed.
    FoundersCounted,
    /// During joint consensus, a leader confirms a follower's read without heartbeats if it and the follower
    /// form a quorum of the new voters, even if they are not a quorum of the old voters.
    /// Origin: Raft paper, section 6.
    OldVotersIgnored,
    /// A leader assumes that every voter promises the same lease duration as the leader does.
    /// Origin: openraft.
    PromisesIgnored,
    /// A member whose log has lost entries rebuilds its state from the remaining ones instead of refusing to
    /// start.
    LostLogRebuilt,
    /// A member that has lost its disk, and is the only one in its own settings, serves a second cluster
    /// although its former cluster calls it.
    WipedFounderServes,
    /// A new member serves local reads before it has caught up for the first time.
    ReadBeforeCatchUp,
    /// An append must be answered within a fixed time, whatever its size.
    AppendDeadlineFixed,
    /// A native lock does not see the queue entries of etcd's clients.
    EtcdEntriesIgnored,
    /// The late clean-up of an abandoned lock call removes the entry that its retry has taken over.
    LateCleanupRemovesRetry,
    /// Each new leader gives every lease its whole time to live again.
    LeaseRestartsWithLeader,
    /// A revocation in several steps is answered after the first, and its guards hold until their keys go.
    RevocationAnsweredEarly,
    /// The cluster accepts, and keeps, a peer address at which a running member does not answer.
    WrongAddressAccepted,
    /// A member keeps a connection on which the wrong member answers.
    WrongPeerKept,
    /// A member that once ran alone serves its old cluster, although its settings list other members.
    MemberListIgnored,
    /// A leader reads from its lease what it has applied, although it has announced a later commit.
    DisclosureIgnored,
    /// A leader keeps reading from its lease after it has begun to hand over leadership.
    LeaseSurvivesTransfer,
    /// A member keeps reading from its lease after it has voted in a later term.
    LeaseSurvivesVote,
    /// Leases and grants stay valid although the membership changes.
    LeaseSurvivesMembership,
    /// Commits do not wait for the members that read locally.
    GateOpen,
    /// A follower reads locally although it has acknowledged entries that it has not applied.
    ReceiptIgnored,
    /// A former leader votes for another member while its grants are valid.
    VoteDuringGrants,
    /// A leader that is elected again has forgotten the grants of its earlier term.
    GrantsForgotten,
    /// A leader hands over leadership while its grants are valid.
    TransferWithoutRecall,
    /// A leader that is the only voter grants its lease, although its commits pass no gate.
    SoleVoterGrants,
    /// A leader keeps renewing the grant of a member that no longer stores entries.
    LaggardRenewed,
    /// A leader keeps its role although its disk hangs or crawls, or its processor is starved.
    /// Origin: etcd.
    SickLeaderStays,
    /// A member keeps reading locally although it is sick, so that writes wait for it.
    SickMemberBorrows,
    /// A renewal waits until the leader has applied all earlier entries, even those that have nothing to do with it.
    RenewalAwaitsApply,
    /// A leader counts the time without a quorum against leases.
    OutageCounted,
    /// A renewal needs a log entry that a full disk refuses.
    RenewalNeedsSpace,
    /// A member votes for a candidate that does not answer at the candidate's address.
    CallerUnchecked,
    /// A member follows a peer to a new address, although that peer may still run at its old one.
    MoveUnchecked,
    /// A replica without data takes its silent peers for empty, and bootstraps a cluster without them.
    SilenceIsEmpty,
    /// A replica without data takes a cluster without a quorum for none.
    LossHidden,
    /// A process replaces the member whose address it claims, although that member still answers there.
    ClaimUnchecked,
    /// A leader that wakes from a pause finds all other members silent, and has its successor withdraw their waiters.
    ResumedLeaderEvicts,
    /// A lock holder relies on its watch alone, and does not read its key while that watch is not live.
    DeafHolder,
    /// A resumed watch that a full member refuses keeps asking that member, and never tells the program.
    DeafWatch,
    /// The default timeout of an embedded write does not count the time that the write waits in a queue.
    LateEmbeddedWrite,
    /// A client whose session has no room for more stored responses waits, instead of freeing them.
    StalledTransactions,
}

impl Mutant {
    /// Whether the bug is switched on in this process.
    #[inline(always)]
    pub fn is_on(self) -> bool {
        cfg!(feature = "mutants") && CHOSEN.load(Ordering::Relaxed) == self as u8 + 1
    }
}

/// Switches one bug on, or all bugs off.
#[cfg(feature = "mutants")]
pub fn choose(mutant: Option<Mutant>) {
    CHOSEN.store(mutant.map_or(0, |mutant| mutant as u8 + 1), Ordering::Relaxed);
}
