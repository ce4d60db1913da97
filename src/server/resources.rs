//! The resources that the operating system grants this process: memory and file descriptors. They
//! determine the number of client connections, and the memory for their calls.

use quorate_platform::usable_memory;
use quorate_types::Limits;
use rustix::process::{Resource, getrlimit};

/// The maximum number of client connections, if there are enough file descriptors.
const CONNECTIONS_MAX: usize = 4096;

/// File descriptors that are reserved for the log, the state, snapshots, and peer connections.
const DESCRIPTORS_RESERVED: usize = 300;

/// The default for `limits.client_bytes_max` on machines with enough memory.
const CLIENT_BYTES_MAX: usize = 128 << 20;

/// Raises the soft limit on open files as far as the system allows. Linux and systemd default to a soft limit
/// of 1,024, for the sake of old programs that use `select`.
pub fn raise_descriptor_limit() {
    if let Err(error) = quorate_platform::raise_descriptor_limit() {
        let soft_limit = getrlimit(Resource::Nofile).current;
        tracing::warn!(%error, soft_limit, "cannot raise the limit on open files");
    }
}

/// Returns the maximum number of client connections.
pub fn client_connections_max() -> usize {
    let descriptors = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
    connections_within(descriptors)
}

/// Derives the connection limit from the descriptor limit. Clients get at least half of the descriptors,
/// however few there are. The result leaves room for an eighth more connections that are still closing.
fn connections_within(descriptors: usize) -> usize {
    let free = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 2);
    (free / 9 * 8).clamp(1, CONNECTIONS_MAX)
}

/// Returns the memory budget for all client calls. Unless configured, it is a quarter of the memory
/// available to this process, within fixed bounds.
pub fn client_bytes_max(limits: &Limits) -> usize {
    limits.client_bytes_max.unwrap_or_else(|| {
        let quarter = usable_memory().map_or(usize::MAX, |bytes| (bytes / 4) as usize);
        quarter.clamp(limits.client_bytes_min(), CLIENT_BYTES_MAX.max(limits.client_bytes_min()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_the_member() {
        assert_eq!(connections_within(1024), 640);
        assert_eq!(connections_within(256), 112);
        assert_eq!(connections_within(1 << 20), CONNECTIONS_MAX);
        assert_eq!(connections_within(0), 1);
    }

    #[test]
    fn a_configured_limit_is_used_unchanged() {
        let limits = Limits { client_bytes_max: Some(40 << 20), ..Limits::default() };
        assert_eq!(client_bytes_max(&limits), 40 << 20);
        let derived = client_bytes_max(&Limits::default());
        assert!((Limits::default().client_bytes_min()..=CLIENT_BYTES_MAX).contains(&derived), "{derived}");
    }
}
