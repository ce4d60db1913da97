//! Types shared by all Quorate crates: keys, revisions, consistency levels, limits and errors.
//!
//! This crate is a part of `quorate`, and has no API of its own. Depend on `quorate` instead.
//!
//! These types validate individual values. Only `input` performs I/O.

mod alarm;
mod auth;
mod call;
#[allow(missing_docs, reason = "only this workspace uses the module")]
pub mod caller;
mod capacity;
pub mod error;
mod error_class;
mod error_samples;
pub mod input;
mod into_bytes;
#[cfg(feature = "json")]
pub mod json;
mod kv;
mod lease;
mod limit;
mod limits;
mod lock_key;
mod log_id;
mod member;
// A hook for the simulator, not part of the API: it gains a variant with each known bug.
pub mod mutant;
pub mod phrases;
mod read;
mod same_fields;
mod start_error;
pub mod terminal;
pub mod ttl_lease;
mod watch;
mod work_error;

pub use self::alarm::Alarm;
pub use self::auth::{
    Access, AuthChange, AuthStatus, LeaseOwner, Permission, ROOT, Refusal, Role, Secret, User,
};
pub use self::call::CallOptions;
pub use self::capacity::{Capacity, LimitKind};
pub use self::error::{Error, LeaderHint};
pub use self::error_class::ErrorClass;
pub use self::into_bytes::{IntoBytes, bytes};
pub use self::kv::{
    Compare, CompareTarget, Delete, DeleteResult, KeyRange, KeyValue, Op, OpResult, Operator, Put, Range,
    RangeResult, Scan, SortBy, Txn, TxnResult,
};
pub use self::lease::{
    Acquire, ElectionLeader, Grant, Granted, Guard, Held, KeptAlive, LeaseInfo, LeaseList, LeaseSummary,
    LockEntry, LockMode, LockProgress, LockState, Revoked, SESSION_RESPONSES_MAX, SessionSeq,
};
pub use self::limit::Limit;
pub use self::limits::Limits;
pub use self::limits::{MESSAGE_PARTS_MAX, work};
pub use self::lock_key::LockKey;
pub use self::log_id::LogId;
pub use self::member::{MemberChange, NewMember};
pub use self::read::{
    ClusterId, Consistency, Evidence, Header, Level, Mechanism, MemberRole, NodeId, RangeAnswer, Route,
    Waited, WriteAnswer, WriteEvidence,
};
pub use self::start_error::{StartCause, StartError};
pub use self::watch::{Watch, WatchEvent, WatchUpdate};
pub use self::work_error::WorkError;

/// A point in the store's history.
///
/// The empty store is at revision 1. Every request that changes something increments the revision by 1,
/// however many keys it writes. A revision is not a Raft log index: the log also contains entries that change
/// nothing.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{RangeAnswer, Revision};
///
/// // A watch that starts right after a read misses no change and repeats none.
/// fn watch_start(read: &RangeAnswer) -> Revision {
///     read.header.revision + 1
/// }
/// ```
pub type Revision = u64;

/// The id of a lease. 0 means "no lease".
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{KeyValue, LeaseId};
///
/// fn attached_lease(kv: &KeyValue) -> Option<LeaseId> {
///     (kv.lease != 0).then_some(kv.lease)
/// }
/// ```
pub type LeaseId = u64;

/// The revision of the empty store.
pub const FIRST_REVISION: Revision = 1;
