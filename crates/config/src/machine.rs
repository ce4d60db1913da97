//! The defaults that follow the memory of the machine or container.

use std::{sync::LazyLock, time::Duration};

use quorate_types::Limits;

use crate::Config;

/// The memory that this process may use. A machine that does not say is assumed to have 4 GiB.
pub fn memory() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| quorate_platform::usable_memory().unwrap_or(4 << 30));
    *BYTES
}

/// Returns the memory budget for all client calls. Its default is modest, for a member inside another program.
pub fn client_bytes_max(limits: &Limits, memory: u64) -> usize {
    limits.client_bytes_max.unwrap_or((memory as usize / 4).min(128 << 20).max(limits.client_bytes_min()))
}

/// Raises the defaults for a member that has a process with `memory` to itself. `is_set` says whether the operator has
/// chosen a setting.
pub fn dedicate(config: &mut Config, memory: u64, is_set: impl Fn(&str) -> bool) {
    if !is_set("index_bytes_max") {
        config.index_bytes_max = config.index_bytes_max.max(memory / 4);
    }
    if !is_set("value_cache_bytes") {
        config.value_cache_bytes = config.value_cache_bytes.max(memory as usize / 32);
    }
    let client_bytes = client_bytes_max(&config.limits, memory).max(memory as usize / 8);
    config.limits.client_bytes_max.get_or_insert(client_bytes);
    config.history_kept_min.get_or_insert(if is_set("history_kept") {
        config.history_kept
    } else {
        Duration::ZERO
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_that_nobody_chose_follow_the_memory() {
        let sizes = |is_set| {
            let mut config = Config { index_bytes_max: 1 << 30, ..Config::default() };
            dedicate(&mut config, 32 << 30, |_| is_set);
            (
                config.index_bytes_max >> 20,
                config.value_cache_bytes >> 20,
                config.history_kept_under_pressure(),
            )
        };
        assert_eq!(sizes(false), (8192, 1024, Some(Duration::ZERO)));
        assert_eq!(sizes(true), (1024, 32, None));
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
