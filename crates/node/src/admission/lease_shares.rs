//! Prevents a single connection or user from exhausting the cluster's leases or sessions.
//!
//! Of the room that other users leave, the last quarter is reserved for connections that have requested few grants,
//! and the last eighth for other users. The effective limit for a request is stored in its command, so all members
//! make the same decision.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::call::Origin;

/// The number of grants that a client can request before it loses access to the reserved quarter.
const RESERVE_GRANTS: usize = 16;

/// The maximum number of clients to track. Clients with few grants are evicted first.
const CLIENTS_MAX: usize = 16 << 10;

/// The number of leases and sessions that each client has asked for.
#[derive(Default)]
pub struct LeaseShares(Mutex<HashMap<u64, usize>>);

impl LeaseShares {
    /// Counts a request, and returns the share that it may use. `is_restricted` is true for a user without the role
    /// `root`.
    pub fn count(&self, origin: Origin, is_restricted: bool) -> Share {
        let mut counts = self.0.lock();
        if counts.len() >= CLIENTS_MAX {
            *counts =
                counts.drain().filter(|(_, count)| *count > RESERVE_GRANTS).take(CLIENTS_MAX / 2).collect();
        }
        let count = counts.entry(origin.client()).or_default();
        *count = count.saturating_add(1);
        let is_busy = origin != Origin::Program && *count > RESERVE_GRANTS;
        Share { reserved_eighths: if is_busy { 2 } else { is_restricted.into() } }
    }
}

/// The part of a limit that one request may use.
pub struct Share {
    reserved_eighths: u64,
}

impl Share {
    /// Returns the effective limit, if other users hold `held_by_others` of the configured `limit`.
    pub fn of(&self, limit: usize, held_by_others: u64) -> u64 {
        let room = (limit as u64).saturating_sub(held_by_others);
        limit as u64 - room.saturating_mul(self.reserved_eighths) / 8
    }
}
