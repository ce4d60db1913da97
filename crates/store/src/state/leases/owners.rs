//! What each user holds of the leases, the sessions and the memory for stored responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::{LeaseId, LeaseOwner};

use super::{Lease, LeaseRecord, Leases, response_cost};
use crate::state::auth::rules::PROGRAM;

/// A user can store responses up to this size even if other users have filled the shared memory.
const OWNER_ROOM_BYTES: u64 = 8 << 20;

/// The size of all stored responses at which that exception ends. One user cannot reach it with 20,000 sessions.
pub const RESPONSES_BYTES_MAX: u64 = 128 << 20;

/// What one or more users hold. It is derived from the leases, and not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The number of leases, sessions included.
    pub leases: u64,
    pub sessions: u64,
    pub response_bytes: u64,
}

impl Holdings {
    pub(super) fn of(lease: &Lease) -> Holdings {
        let response_bytes = lease.session.as_ref().map_or(0, |session| session.bytes);
        Holdings { leases: 1, sessions: lease.session.is_some().into(), response_bytes }
    }

    /// Returns these holdings with the part `old` replaced by `new`.
    fn replace(self, old: Holdings, new: Holdings) -> Holdings {
        Holdings {
            leases: self.leases - old.leases + new.leases,
            sessions: self.sessions - old.sessions + new.sessions,
            response_bytes: self.response_bytes - old.response_bytes + new.response_bytes,
        }
    }
}

/// One page of the list of owners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnersPage {
    pub owners: BTreeMap<LeaseId, LeaseOwner>,
    /// The last lease that was examined, if more may follow.
    pub next_after: Option<LeaseId>,
}

impl Leases {
    /// Records that a lease of `owner` has changed from `old` to `new`.
    pub(super) fn account(&mut self, owner: Option<u64>, old: Holdings, new: Holdings) {
        let Some(owner) = owner else { return };
        match self.held_by(owner).replace(old, new) {
            Holdings { leases: 0, .. } => _ = self.by_owner.remove_mut(&owner),
            holdings => self.by_owner.insert_mut(owner, holdings),
        }
    }

    fn held_by(&self, owner: u64) -> Holdings {
        self.by_owner.get(&owner).copied().unwrap_or_default()
    }

    /// Returns everything that `owner` does not hold.
    pub fn held_by_others(&self, owner: u64) -> Holdings {
        let Leases { sessions, response_bytes, .. } = *self;
        let all = Holdings { leases: self.count() as u64, sessions, response_bytes };
        all.replace(self.held_by(owner), Holdings::default())
    }

    /// Returns the leases of a user. It may have to look at all leases.
    pub fn owned_by(&self, owner: u64) -> Vec<LeaseRecord> {
        let owned = self.by_id.iter().filter(|(_, lease)| lease.owner == Some(owner));
        owned.take(self.held_by(owner).leases as usize).map(|(id, lease)| lease.record(*id)).collect()
    }

    /// Whether the owner of a session stores so little that `response` may exceed the shared memory.
    pub fn fits_owners_room(&self, session: LeaseId, response: &Bytes) -> bool {
        let cost = response_cost(response);
        let has_room = |owner| self.held_by(owner).response_bytes + cost <= OWNER_ROOM_BYTES;
        self.owner(session).is_some_and(has_room) && self.response_bytes + cost <= RESPONSES_BYTES_MAX
    }

    /// Examines `limit` leases with ids above `after`, and returns the owners of those that a user has granted.
    pub fn owners(&self, after: LeaseId, limit: usize) -> OwnersPage {
        let names: BTreeMap<_, _> = self.auth.users().map(|(name, user)| (user.id, name)).collect();
        let named =
            |id| names.get(&id).map_or(LeaseOwner::DeletedUser, |name| LeaseOwner::User(name.to_string()));
        let owned = |&lease: &LeaseId| Some((lease, named(self.owner(lease).filter(|id| *id != PROGRAM)?)));
        let leases: Vec<_> = self.after(after).take(limit).map(|record| record.lease).collect();
        let next_after = leases.last().copied().filter(|_| leases.len() == limit);
        OwnersPage { owners: leases.iter().filter_map(owned).collect(), next_after }
    }
}
