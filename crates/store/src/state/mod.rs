//! The replicated state machine: a multi-version key-value store. It is synchronous and deterministic. It has
//! no clock, and its only I/O goes through its storage engine.
//!
//! # Model
//!
//! The state is a function of the log. One [`StateMachine`] applies every log entry in order. A command that
//! changes keys creates one [`Revision`](quorate_types::Revision), regardless of how many keys it changes.
//! Each change to a key is a *record*. It is identified by its revision (`main`) and its position within that
//! revision (`sub`), and it is immutable. The history of a key is the list of its records; at revision r, the
//! key has the value of its last record at or below r.
//!
//! ```text
//!   engine   blocks of records by (main, sub) · journal of leases and sessions
//!            head {applied, revision, compact revision, digests} · membership
//!            progress of compaction · times of revisions
//!   memory   index: key → history without values, lease → keys; built by a scan when opened
//!            leases and sessions, replayed from their journal
//!            cache of recently used records
//! ```
//!
//! # Writes
//!
//! [`StateMachine::begin`] starts an [`ApplyBatch`], which overlays the committed state.
//! [`ApplyBatch::apply`] executes one command on the batch and reads only through it. A retry within a
//! session returns the stored response. Otherwise the command's fencing guards are checked and its operation
//! is executed. [`StateMachine::commit`] stores all changes **atomically** and then makes them
//! visible to readers at **one** instant. How the log is divided into batches affects neither answers nor
//! hashes.
//!
//! # Reads
//!
//! A [`StateReader`] picks a revision, resolves keys in the index in short steps, and reads records without
//! holding a lock. Records do not change during a read. Compaction can remove them, in which case the read
//! fails with [`ReadError::Compacted`]. The [`View`] returned with an answer reflects the instant at which
//! the revision was picked.
//!
//! # Refusals and corruption
//!
//! A [`Rejection`] is a normal answer: it is deterministic, and nothing was changed. A [`Corruption`] means
//! that this member's state is unusable: the engine failed, data is damaged, or the log has a gap.
//!
//! # Permissions
//!
//! A command names its [`Caller`], and is refused unless the users and roles ([`Auth`]) allow it at that point in
//! the log. Reads are not checked by themselves: call [`StateReader::check`].
//!
//! # Bounded work
//!
//! A command that visits, deletes or reads too much is refused, because all other writes would have
//! to wait for it. The keys of a large lease are deleted in steps. A large answer is read after the command,
//! by one member: see [`Plan`]. The memory that a delete takes does not depend on the number of its keys.
//!
//! # Versions
//!
//! Whatever affects the result of a command is a rule of the log format: see [`Rules`].
//!
//! # What is not here
//!
//! - Durability: an acknowledged write is in the logs of a quorum. The engine may lose its most
//!   recent writes, or everything; see [`storage`](crate::storage).
//! - Time: the leader tracks lease deadlines and proposes a command to expire the leases. The command has no
//!   effect if the leader has changed since. The leader also proposes how far the leases have run out, for its
//!   successor, and its wall-clock time, so that a backup can be restored to a point in time.
//! - Configured limits: apply never reads the configuration, because members may be configured differently
//!   and must still compute the same state.
//! - Watches: [`StateMachine::commit`] returns events and does not keep them. They can be read
//!   again from the history.
//! - Locks: they are keys attached to leases. The state checks their guards, and knows which calls rely
//!   on them ([`Claim`]).

mod apply;
mod auth;
mod command;
mod commit;
mod compaction;
mod core;
mod error;
mod format;
mod index;
mod leases;
mod machine;
mod parts;
mod read;
mod rules;
pub mod snapshot;
#[cfg(test)]
mod testing;
mod times;
mod view;

pub use self::{
    apply::{
        batch::ApplyBatch,
        budget::{BYTES_COPIED_MAX, LEASE_STEP_KEYS, estimate::CostEstimate, pairs::PairBytes},
        claims::{Claim, Claimant, LockCall},
        etcd::{EtcdOp, EtcdPut, EtcdRange, EtcdTxn},
        import::Import,
        validate::{validate_command, validate_range},
    },
    auth::{Auth, AuthUpdate, Caller, Denial, Identity, Need, SigningKey, UserRecord},
    command::{
        Applied, Command, Expire, ExpiredLease, GrantLease, IdleLease, LeaseProgress, Operation, Outcome,
        Rejection, SetAlarm,
    },
    compaction::{Compactor, Step},
    error::{Corruption, ReadError},
    format::codec::Malformed,
    index::IndexUse,
    leases::{
        GENERATED_IDS, GENERATED_IDS_V1, LeaseRecord, LeaseTime, LeaseTimes,
        memory::{ResponseUse, SESSION_BYTES, SMALL_PAIRS_BYTES_MAX, TableUse},
        owners::{Holdings, OwnersPage, RESPONSES_BYTES_MAX},
    },
    machine::{Committed, LeaseChange, RetiredState, StateMachine},
    parts::{Part, Parts},
    read::{
        hash::SliceHash,
        history::{EventFilter, HistoryBounds, HistoryPage, HistoryPart, HistoryQuery},
        holds::Hold,
        listing::Listing,
        plan::{Plan, Results},
        reader::{LeaseKeys, Page, PageQuery, RevisionHash, StateReader},
    },
    rules::Rules,
    snapshot::PinnedSnapshot,
    times::{RevisionTime, RevisionTimes},
    view::{Event, Membership, View},
};
