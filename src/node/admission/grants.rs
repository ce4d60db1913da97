//! Prevents a single connection from exhausting the cluster's leases or sessions.
//!
//! The last quarter of each limit is reserved for clients that have requested few grants. The effective limit
//! for a request is stored in its command, so all members make the same decision.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::Origin;

/// The number of grants that a client can request before it loses access to the reserved quarter.
const RESERVE_GRANTS: usize = 16;

/// The maximum number of clients to track. Clients with few grants are evicted first.
const CLIENTS_MAX: usize = 16 << 10;

/// The number of leases and sessions that each client has asked for.
#[derive(Default)]
pub struct Grants(Mutex<HashMap<u64, usize>>);

impl Grants {
    /// Counts a request. Returns a function that maps a configured limit to the effective limit for this
    /// request.
    pub fn count(&self, origin: Origin) -> impl Fn(usize) -> usize + use<> {
        let mut counts = self.0.lock();
        if counts.len() >= CLIENTS_MAX {
            *counts =
                counts.drain().filter(|(_, count)| *count > RESERVE_GRANTS).take(CLIENTS_MAX / 2).collect();
        }
        let count = counts.entry(origin.client()).or_default();
        *count = count.saturating_add(1);
        let uses_reserve = origin == Origin::Program || *count <= RESERVE_GRANTS;
        move |limit| if uses_reserve { limit } else { limit - limit / 4 }
    }
}
