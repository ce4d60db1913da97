//! Limits the number of open watches, and prevents a single connection from taking all of them.
//!
//! The last quarter of the limit is reserved for connections with few watches, and for the embedding program.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_types::Error;

use super::{Bounds, RESERVE_WATCHES, RETRY_AFTER};

/// Counts the open watches of one member.
pub struct Slots {
    max: usize,
    limit_name: &'static str,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    total: usize,
    /// The number of open watches of each connection that has any.
    by_connection: BTreeMap<Option<u64>, usize>,
}

/// A guard that counts a watch as open until it is dropped.
pub struct Slot {
    slots: Arc<Slots>,
    connection: Option<u64>,
}

impl Slots {
    pub fn new(bounds: &Bounds) -> Slots {
        Slots { max: bounds.watches, limit_name: bounds.watches_limit, taken: Mutex::default() }
    }

    /// The number of open watches.
    pub fn count(&self) -> usize {
        self.taken.lock().total
    }

    /// Takes a slot for a watch of `connection`, which is `None` for the embedding program.
    ///
    /// # Errors
    /// `Overloaded`, with the limit that applies to this connection.
    pub fn acquire(self: &Arc<Self>, connection: Option<u64>) -> Result<Slot, Error> {
        let mut taken = self.taken.lock();
        let own = taken.by_connection.get(&connection).copied().unwrap_or(0);

        let uses_reserve = connection.is_none() || own < RESERVE_WATCHES;
        let limit = if uses_reserve { self.max } else { self.max - self.max / 4 };
        if taken.total >= limit {
            let what = self.limit_name.to_owned();
            return Err(Error::Overloaded { what, limit: limit as u64, retry_after: RETRY_AFTER });
        }

        taken.total += 1;
        taken.by_connection.insert(connection, own + 1);
        Ok(Slot { slots: self.clone(), connection })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.taken.lock();
        taken.total -= 1;

        let own = taken.by_connection.remove(&self.connection).unwrap_or(0);
        if own > 1 {
            taken.by_connection.insert(self.connection, own - 1);
        }
        debug_assert_eq!(taken.total == 0, taken.by_connection.is_empty());
    }
}
