//! The resources that the operating system grants this process: memory and file descriptors. They
//! determine the number of client connections.

use quorate_config::machine::{client_bytes_max, memory};
use quorate_types::Limits;
use rustix::process::{Resource, getrlimit};

/// The share of the memory for clients that covers a connection's watch, keep-alives and one more call.
const CLIENT_BYTES_PER_CONNECTION: usize = 32 << 10;

/// File descriptors that are reserved for the log, the state, snapshots, and peer connections.
const DESCRIPTORS_RESERVED: usize = 300;

/// Raises the soft limit on open files as far as the system allows. Linux and systemd default to a soft limit
/// of 1,024, for the sake of old programs that use `select`.
pub fn raise_descriptor_limit() {
    if let Err(error) = quorate_platform::raise_descriptor_limit() {
        let soft_limit = getrlimit(Resource::Nofile).current;
        tracing::warn!(%error, soft_limit, "cannot raise the limit on open files");
    }
}

/// Returns the maximum number of client connections.
pub fn client_connections_max(limits: &Limits) -> usize {
    let descriptors = getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize);
    let possible = connections_within(descriptors);
    if limits.connections_max > Some(possible) {
        tracing::warn!(
            descriptors,
            possible,
            "the limit on open files is too low for limits.connections_max"
        );
    }
    limits.connections_max.unwrap_or(connections_for(limits, memory())).min(possible)
}

/// Derives the connection limit from the memory for clients. A budget below the default does not lower it.
fn connections_for(limits: &Limits, memory: u64) -> usize {
    client_bytes_max(limits, memory).max(client_bytes_max(&Limits::default(), memory))
        / CLIENT_BYTES_PER_CONNECTION
}

/// Derives the connection limit from the descriptor limit. Clients get at least half of the descriptors,
/// however few there are. The result leaves room for an eighth more connections that are closing or have no slot.
fn connections_within(descriptors: usize) -> usize {
    let free = descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(descriptors / 2);
    (free / 9 * 8).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_the_member() {
        assert_eq!(connections_within(1024), 640);
        assert_eq!(connections_within(256), 112);
        assert_eq!(connections_within(20_000), 17_504);
        assert_eq!(connections_within(0), 1);
    }

    #[test]
    fn connections_follow_the_memory() {
        let of = |client_bytes_max, memory| {
            connections_for(&Limits { client_bytes_max, ..Limits::default() }, memory)
        };
        assert_eq!([of(None, 256 << 20), of(None, 8 << 30), of(Some(1 << 30), 8 << 30)], [2048, 4096, 32768]);
    }
}
