//! The checks that keep a command out of the log if the smallest voter lacks the memory for it.
//!
//! | budget | when it is full, the leader rejects |
//! |---|---|
//! | the index of keys | puts |
//! | the lease table | new leases, claimed lock entries, users, roles and rights |
//! | the table and a reserve | new sessions |
//! | stored responses | writes in a session, except for one with a small response at a time (`responses`) |
//!
//! Nothing else is rejected, so a cluster that is full, or was filled beyond a budget by another version, can shrink.
//! A command that [resumes](Writes::resumes) the wait for a lock passes too, so that the waiter keeps its place.

pub mod responses;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_config::machine::StateBudgets;
use quorate_store::state::{CostEstimate, IndexUse, Operation, SESSION_BYTES, TableUse};
use quorate_types::{Error, KeyRange, Limit, Range};

use super::Writes;

/// One write may copy stored values up to this fraction of the smallest voter's limit on the index, which follows its
/// memory. The engine needs several more copies of each value while it writes them.
const COPIED_FRACTION: u64 = 8;

/// When to repeat a put that has found the index full. The leader plans a compaction at least this often.
const INDEX_RETRY_AFTER: Duration = Duration::from_millis(100);

impl Writes {
    /// Returns the budgets of the smallest voter.
    pub fn budgets(&self) -> StateBudgets {
        StateBudgets::beside_index(self.index_limit())
    }

    /// Fails if a command adds to the index or to the lease table, and that is full.
    pub(super) fn check_room(&self, op: &Operation) -> Result<(), Error> {
        if op.puts_keys()
            && let Err(full) = self.check_index()
            && !(self.resumes(op) && has_room_for_version(self.state.index_use(), self.index_limit()))
        {
            return Err(full);
        }

        if adds_to_table(op)
            && let Err(full) = self.check_table()
            && !self.resumes(op)
        {
            return Err(full);
        }
        Ok(())
    }

    /// Whether a command finds the lock entry or the lease that it would create. A waiter sends such commands when it returns
    /// after a broken call, and when it confirms its grant. They add at most a version of the entry.
    pub(super) fn resumes(&self, op: &Operation) -> bool {
        match op {
            Operation::Grant(grant) => self.state.lease(grant.lease).is_some(),
            Operation::Claim(claim) => {
                // A count needs only the index, so it is cheap.
                let entry = Range { count_only: true, ..Range::new(KeyRange::key(claim.call.key.clone())) };
                self.state.range(&entry, &self.base.config.limits).is_ok_and(|(found, _)| found.count > 0)
            }
            _ => false,
        }
    }

    fn index_limit(&self) -> u64 {
        self.peers.summary().index_limit.bytes
    }

    /// Fails if the index has no room for a put.
    pub fn check_index(&self) -> Result<(), Error> {
        let can_compact = self.base.config.history_kept_under_pressure().is_some();
        check_index(self.state.index_use(), self.index_limit(), can_compact)
    }

    /// Fails if the lease table is full.
    pub fn check_table(&self) -> Result<(), Error> {
        let (actual, limit) = (self.state.table_use().total(), self.budgets().table);
        if actual < limit {
            return Ok(());
        }
        Err(Error::TooLarge { what: Limit::LeaseBytes.into(), limit, actual })
    }

    /// Returns how many sessions fit into the memory now.
    pub fn sessions_that_fit(&self) -> usize {
        sessions_that_fit(self.state.table_use(), self.budgets())
    }

    /// Fails if applying a command might take more memory than the smallest voter has. Only copies of stored values
    /// can: all else that a write keeps in memory is bounded by its own size, or by constants.
    pub(super) fn check_copies(&self, cost: &CostEstimate) -> Result<(), Error> {
        let limits = &self.base.config.limits;
        let as_much_as_a_put = limits.request_bytes_max.max(limits.value_bytes_max) as u64;
        let limit = (self.index_limit() / COPIED_FRACTION).max(as_much_as_a_put);

        if cost.copied_bytes <= limit {
            return Ok(());
        }
        Err(Error::TooLarge { what: Limit::BytesCopied.into(), limit, actual: cost.copied_bytes })
    }
}

/// Whether a command may need room in the lease table. A claim without a put creates no entry.
fn adds_to_table(op: &Operation) -> bool {
    match op {
        Operation::Grant(grant) => !grant.session,
        Operation::Claim(_) => op.puts_keys(),
        Operation::Auth(update) => update.adds_data(),
        _ => false,
    }
}

/// Sessions may use their reserve, and whatever the rest of the table leaves.
fn sessions_that_fit(table: TableUse, budgets: StateBudgets) -> usize {
    let left = budgets.table.saturating_sub(table.total() - table.sessions);
    (left.saturating_add(budgets.session_reserve) / SESSION_BYTES) as usize
}

/// Whether a full index can take another version of a lock's entry. Such versions may exceed the limit by a quarter, however
/// far the keys themselves exceed it.
fn has_room_for_version(index: IndexUse, limit: u64) -> bool {
    index.live.min(limit) + index.history <= limit + limit / 4
}

/// Fails if the index is full. While history can make room, the index may exceed its limit by a quarter, and writers
/// are then told to retry.
fn check_index(index: IndexUse, limit: u64, can_compact: bool) -> Result<(), Error> {
    let what = || Limit::IndexBytes.into();
    match index.total().saturating_sub(limit) {
        0 => Ok(()),
        _ if index.live > limit || !can_compact => {
            Err(Error::TooLarge { what: what(), limit, actual: index.total() })
        }
        excess if excess <= limit / 4 => Ok(()),
        _ => Err(Error::Overloaded { what: what(), limit, retry_after: INDEX_RETRY_AFTER }),
    }
}
