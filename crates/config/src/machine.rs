//! The defaults that follow the memory of the machine or container.

use std::sync::LazyLock;

use quorate_common::env::is_simulated;
use quorate_types::Limits;

use crate::{Config, HISTORY_KEPT_MIN};

/// The memory that a member needs besides its index and the budgets that follow the memory.
const OVERHEAD_BYTES: u64 = 100 << 20;

/// The limit on the index where the overhead leaves next to nothing. Single requests would overshoot a smaller one.
const INDEX_BYTES_MIN: u64 = 8 << 20;

/// The smallest budget for stored responses. It holds the largest response.
const RESPONSES_BYTES_MIN: u64 = 4 << 20;

/// A simulation divides the smallest budgets by this, so that a short run can fill them.
const SIMULATION_SCALE: u64 = 128;

/// The heap of a member without data or clients, once its caches of log entries and pages are full.
const IDLE_BYTES: u64 = 24 << 20;

/// Connections get `1 / CONNECTIONS_FRACTION` of the memory even if a setting lets the data take more than its usual share.
const CONNECTIONS_FRACTION: u64 = 64;

/// The memory that this process may use. A machine that does not say is assumed to have 4 GiB.
pub fn memory() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| quorate_platform::usable_memory().unwrap_or(4 << 30));
    *BYTES
}

/// The part of [`memory`] that this process does not use now.
pub fn free_memory() -> u64 {
    let own = quorate_platform::Process::find(std::process::id());
    memory().saturating_sub(own.and_then(|own| own.resident_bytes()).unwrap_or(0))
}

/// Returns the limit on the index for a member with `memory`. A quarter leaves room for the index to exceed its limit
/// by a quarter, and for a second index while the state is rewritten or a snapshot is installed.
pub fn index_bytes_max(memory: u64) -> u64 {
    (memory.saturating_sub(OVERHEAD_BYTES) / 4).max(INDEX_BYTES_MIN.min(memory / 4))
}

/// The budgets for the replicated state that is not in the index, in bytes.
///
/// They follow the limit on the index, because that follows the memory, and every member knows it for the smallest voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBudgets {
    /// For leases, sessions, claims, users and roles. Keys that fit into three quarters of the index can each have a lease.
    pub table: u64,
    /// For sessions beyond a full table, because a client needs one to delete a key or to release a lock.
    pub session_reserve: u64,
    /// For the responses that sessions store.
    pub responses: u64,
}

impl StateBudgets {
    /// Returns the budgets of a member with this limit on its index.
    pub fn beside_index(index_bytes_max: u64) -> StateBudgets {
        let scale = if is_simulated() { SIMULATION_SCALE } else { 1 };
        let index = index_bytes_max.max(INDEX_BYTES_MIN / scale);
        StateBudgets {
            table: index.saturating_add(index / 4),
            session_reserve: index / 8,
            responses: (index / 4).max(RESPONSES_BYTES_MIN / scale),
        }
    }
}

/// Returns the memory for a member's watches. Their unsent events may take up to three quarters as much again.
pub fn watch_bytes_max(limits: &Limits, memory: u64) -> usize {
    (client_bytes_max(limits, memory) / 4).max(memory as usize / 16)
}

/// Returns the memory budget for all client calls. Its default is modest, for a member inside another program.
pub fn client_bytes_max(limits: &Limits, memory: u64) -> usize {
    limits.client_bytes_max.unwrap_or((memory as usize / 4).min(128 << 20).max(limits.client_bytes_min()))
}

/// Returns the budget for client calls of a member that has `memory` to itself, unless the operator sets one.
fn dedicated_client_bytes(limits: &Limits, memory: u64) -> usize {
    client_bytes_max(limits, memory).max(memory as usize / 8)
}

/// Returns the memory for connections and their waiters, while the state and the watches take `data_bytes`. It is what
/// remains after the default budgets for everything that can fill within a moment: calls, events and caches.
pub fn connection_bytes_max(memory: u64, data_bytes: u64) -> u64 {
    let limits = Limits::default();
    let calls = dedicated_client_bytes(&limits, memory) as u64;
    let events_and_long_keys = watch_bytes_max(&limits, memory) as u64;
    let value_cache = memory / 32;

    let taken = IDLE_BYTES + calls + events_and_long_keys + value_cache + data_bytes;
    memory.saturating_sub(taken).max(memory / CONNECTIONS_FRACTION)
}

/// Sets the defaults for a member that has `memory` to itself. `is_set` says whether the operator has chosen a setting.
pub fn dedicate(config: &mut Config, memory: u64, is_set: impl Fn(&str) -> bool) {
    if !is_set("index_bytes_max") {
        config.index_bytes_max = index_bytes_max(memory);
    }
    if !is_set("value_cache_bytes") {
        config.value_cache_bytes = memory as usize / 32;
    }
    let client_bytes = dedicated_client_bytes(&config.limits, memory);
    config.limits.client_bytes_max.get_or_insert(client_bytes);

    // A `history_kept` of 0 keeps everything, but a minimum of 0 would protect nothing.
    if !config.history_kept.is_zero() {
        let kept = config.history_kept;
        config.history_kept_min.get_or_insert(if is_set("history_kept") {
            kept
        } else {
            HISTORY_KEPT_MIN.min(kept)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_that_nobody_chose_follow_the_memory() {
        let sizes = |is_set| {
            let mut config =
                Config { index_bytes_max: 1 << 30, value_cache_bytes: 32 << 20, ..Config::default() };
            dedicate(&mut config, 32 << 30, |_| is_set);
            (
                config.index_bytes_max >> 20,
                config.value_cache_bytes >> 20,
                config.history_kept_under_pressure(),
            )
        };
        assert_eq!(sizes(false), (8167, 1024, Some(HISTORY_KEPT_MIN)));
        assert_eq!(sizes(true), (1024, 32, None));
    }

    #[test]
    fn a_history_that_is_kept_for_ever_is_not_discarded_early() {
        let mut config = Config { history_kept: std::time::Duration::ZERO, ..Config::default() };
        dedicate(&mut config, 4 << 30, |setting| setting == "history_kept");
        assert_eq!(config.history_kept_under_pressure(), None);
    }

    #[test]
    fn two_overfull_indexes_fit_into_the_memory() {
        for memory in [256 << 20, 512 << 20, 4 << 30] {
            assert!(
                OVERHEAD_BYTES + 2 * (index_bytes_max(memory) * 5 / 4) + 2 * (memory / 32) + memory / 8
                    < memory
            );
        }
    }

    #[test]
    fn all_budgets_together_fit_into_the_memory() {
        for mib in (128..8192).chain((8192..1 << 20).step_by(1024)) {
            let memory: u64 = mib << 20;
            let mut config = Config::default();
            dedicate(&mut config, memory, |_| false);

            let state = StateBudgets::beside_index(config.index_bytes_max);
            let watches = watch_bytes_max(&config.limits, memory) as u64;
            let data =
                config.index_bytes_max + state.table + state.session_reserve + state.responses + watches;

            let calls = client_bytes_max(&config.limits, memory) as u64;
            let events_and_long_keys = watches;
            let others = IDLE_BYTES + config.value_cache_bytes as u64 + calls + events_and_long_keys;

            for data in [0, data / 2, data] {
                let total = data + connection_bytes_max(memory, data) + others;
                assert!(total <= memory, "{} MiB of budgets in {mib} MiB", total >> 20);
            }
        }
    }

    #[test]
    fn an_embedded_member_gives_clients_little_memory_unless_told_otherwise() {
        let mib = |client_bytes_max, memory| {
            super::client_bytes_max(&Limits { client_bytes_max, ..Limits::default() }, memory) >> 20
        };
        assert_eq!(
            [mib(None, 256 << 20), mib(None, 32 << 30), mib(Some(1 << 30), 32 << 30)],
            [64, 128, 1024]
        );
    }
}
