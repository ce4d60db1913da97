//! Classifies log entries by their effect on disk usage.
//!
//! The table shows how much of the disk reserve must still be free for an entry to be accepted.
//!
//! | entry | the leader needs | a follower needs |
//! |---|---|---|
//! | adds data, or is large | all | an eighth, at most 16 MiB |
//! | is a small delete, lease revocation or no-op | half, at most 64 MiB | an eighth, at most 16 MiB |
//! | compacts more history | a quarter, at most 32 MiB | an eighth, at most 16 MiB |
//! | expires leases | an eighth, at most 16 MiB | an eighth, at most 16 MiB |
//! | records the progress of leases | nothing | nothing |
//! | updates, demotes or upgrades members | half, at most 64 MiB | nothing |
//! | adds a member, or records the addresses that it announces | an eighth, at most 16 MiB | nothing |
//! | is a leader's first entry, or promotes or removes a member | nothing | nothing |
//!
//! A follower stores whatever the leader has accepted, because it cannot skip an entry: if it refused
//! a delete, the compaction after it could not free any space. Followers therefore need less free space than
//! the leader does for any client's command, so the leader starts refusing commands first.
//!
//! The last part of the reserve is for files that keep growing even after writes are refused: the log has
//! segments of up to 16 MiB, and the state is written a few seconds later than the log.

use quorate_store::state::{AuthUpdate, Command, Operation, Part, Parts, View};
use quorate_types::mutant::Mutant;

use super::{MEASURE_BYTES, Unit};
use crate::types::{AppendEntriesRequest, Entry, EntryPayload, Proposal};

/// The maximum size of a command that does not count as adding data. It is enough for a delete with
/// two keys of the default maximum size, and some guards.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The part of the reserve that deletes may not use. It does not grow with a large reserve.
const HALF_BYTES_MAX: u64 = 64 << 20;
/// The part of the reserve that compaction may not use.
const QUARTER_BYTES_MAX: u64 = 32 << 20;
/// The part of the reserve that followers, snapshots and copies of the state may not use.
const EIGHTH_BYTES_MAX: u64 = 16 << 20;

/// An entry's effect on disk usage. The variants are ordered by the free space that they need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Raft needs the entry to establish a leader or change the membership, or a renewal waits for it.
    Lead,
    /// A follower is storing an entry that the leader has already accepted, a member is joining, or leases expire.
    Follow,
    /// The entry frees space. The number of such entries is bounded by the amount of data to remove.
    Reclaim,
    /// The entry takes up space only in the log.
    Keep,
    /// The entry adds data.
    Add,
}

impl Purpose {
    /// The purpose of a command. `view` returns the position of the leader's state.
    pub fn of(proposal: &Proposal, view: impl FnOnce() -> View) -> Purpose {
        let Command { session, guards, op, .. } = &**proposal.command();
        // A session stores the answers to its writes.
        let stores_answer = session.is_some();
        match op {
            _ if proposal.size() > SMALL_BYTES_MAX => Purpose::Add,
            Operation::Expire(_) => Purpose::Follow,
            Operation::LeaseProgress(_) if Mutant::RenewalNeedsSpace.is_on() => Purpose::Keep,
            // A lease renewal may have to wait for this entry, so it is never refused. On a full disk, the leader
            // proposes it only for renewals.
            Operation::LeaseProgress(_) => Purpose::Lead,
            // A compaction with a session or a guard may be refused when it is applied. A client could repeat
            // it indefinitely, growing the log without freeing any space.
            Operation::Compact(_) if session.is_some() || !guards.is_empty() => Purpose::Keep,
            Operation::Compact(to) => {
                let View { compact_revision, revision, .. } = view();
                if compact_revision < *to && *to <= revision { Purpose::Reclaim } else { Purpose::Keep }
            }
            // A client must log in before it can compact, and logging in needs a signing key.
            Operation::Auth(update) if matches!(**update, AuthUpdate::OfferSigningKey(_)) => Purpose::Reclaim,
            Operation::Put(_) | Operation::Grant(_) | Operation::Import(_) => Purpose::Add,
            _ if op.any_part(|part| adds(part, stores_answer)) => Purpose::Add,
            Operation::Delete(_)
            | Operation::Txn(_)
            | Operation::EtcdTxn(_)
            | Operation::SetAlarm(_)
            | Operation::Claim(_)
            | Operation::Withdraw(_)
            | Operation::Auth(_)
            | Operation::Marker
            | Operation::Revoke(_)
            | Operation::Time { .. } => Purpose::Keep,
        }
    }

    /// Returns the purpose of an append's entries and their total size.
    ///
    /// A command that copies existing values writes more than its own size, so the size of an append with
    /// such a command is overstated by enough to trigger a new free-space measurement. Reserving the maximum
    /// size for each copied value instead could keep a follower from ever accepting a long append.
    pub fn of_append(append: &AppendEntriesRequest) -> (Purpose, usize) {
        let sized = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(proposal)
                if matches!(proposal.command().op, Operation::LeaseProgress(_)) =>
            {
                (Purpose::Lead, 0)
            }
            EntryPayload::Normal(proposal) => (Purpose::Follow, proposal.size()),
            EntryPayload::Blank | EntryPayload::Membership(_) => (Purpose::Lead, 0),
        };
        let all = append.entries.iter().map(sized);
        let extra = if append.entries.iter().any(copies_values) { MEASURE_BYTES as usize } else { 0 };
        all.fold((Purpose::Lead, extra), |(purpose, bytes), (next, size)| (purpose.max(next), bytes + size))
    }

    /// Returns how much space must be free to accept an entry with this purpose, given the size of the
    /// reserve.
    pub fn needs(self, unit: Unit, reserve: u64) -> u64 {
        let at_most = |bytes| if unit == Unit::Bytes { bytes } else { u64::MAX };
        match self {
            Purpose::Add => reserve,
            Purpose::Keep => (reserve / 2).min(at_most(HALF_BYTES_MAX)),
            Purpose::Reclaim => (reserve / 4).min(at_most(QUARTER_BYTES_MAX)),
            Purpose::Follow => (reserve / 8).min(at_most(EIGHTH_BYTES_MAX)),
            Purpose::Lead => 0,
        }
    }
}

fn copies_values(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.command().op.copied_values() > 0)
}

/// Whether a part adds data: it puts a key, or its response is stored and can contain key-value pairs.
fn adds(part: Part, stores_answer: bool) -> bool {
    match part {
        Part::Compare(_) => false,
        Part::Put(_) => true,
        Part::Delete(delete) => stores_answer && delete.prev_kv,
        Part::Range(_) => stores_answer,
    }
}
