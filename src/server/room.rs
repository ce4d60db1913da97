//! Gives a port's connections the memory that the member's data does not use.
//!
//! A small member cannot hold both a full store and `limits.connections_max` connections, so it accepts fewer of them as its
//! data grows. The cluster decides how large the data gets, so the data can also outgrow the connections that are already
//! open. The member closes some of those only if it would otherwise run out of memory.

use std::time::Duration;

use quorate_common::log_limit::LogLimit;
use quorate_config::machine::{connection_bytes_max, free_memory, memory};
use quorate_transport::{Connections, connection_bytes};
use tokio::time::sleep;

use crate::node::Node;

/// How often the room is resized. The data grows by only a few MiB in this time.
const INTERVAL: Duration = Duration::from_secs(1);

/// The room for a connection's streams, in addition to the connection's own charge.
const STREAMS_BYTES: usize = 8 << 10;

/// A member is about to run out of memory if less than `1 / SCARCE_FRACTION` of it is free.
const SCARCE_FRACTION: u64 = 8;

/// Keeps resizing the room of `connections`.
pub async fn follow_data(node: &Node, connections: &Connections, has_tls: bool) -> ! {
    let connection_bytes = connection_bytes(has_tls);
    let log: LogLimit = LogLimit::default();

    // An operator who sets the limit gets that many connections.
    let bytes_min =
        node.limits().connections_max.unwrap_or(0).saturating_mul(connection_bytes + STREAMS_BYTES);

    loop {
        let bytes_left = connection_bytes_max(memory(), node.inner.data_bytes()) as usize;
        connections.memory().room().resize(bytes_left.max(bytes_min), connection_bytes);

        if connections.excess() > 0 && free_memory() < memory() / SCARCE_FRACTION {
            let closed = connections.shed();
            if log.allows() {
                tracing::warn!(closed, "closing connections to free memory: add memory, or read replicas");
            }
        }

        sleep(INTERVAL).await;
    }
}
