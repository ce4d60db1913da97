//! What a member measures about itself for its metrics, besides its [status](super::status).

use std::sync::Arc;

use quorate_raft::{read_lease::ReadLeases, traffic::PeerTraffic};
use quorate_telemetry::{measures::Measures, trace::Tracer};
use quorate_transport::Connections;
use quorate_types::NodeId;
use quorate_watch::Bounds;

use super::{Node, QueueLoad};

impl Node {
    pub fn measures(&self) -> &Measures {
        &self.inner.base.measures
    }

    pub fn tracer(&self) -> &Tracer {
        &self.inner.base.tracer
    }

    pub fn read_leases(&self) -> &ReadLeases {
        &self.inner.read_leases
    }

    /// Returns the traffic with each other member.
    pub fn peer_traffic(&self) -> Vec<(NodeId, Arc<PeerTraffic>)> {
        self.inner.peer_clients.traffic()
    }

    /// Returns the connections of the peer port.
    pub fn peer_connections(&self) -> &Connections {
        &self.inner.peer_connections
    }

    /// Returns the memory that the index, the leases, the stored responses and the watches take now, in bytes.
    pub fn data_bytes(&self) -> u64 {
        let state = &self.inner.state;
        let watches = Bounds::bytes_of(self.inner.watches.count()) as u64;
        state.index_bytes() + state.table_use().total() + state.session_bytes() + watches
    }

    /// Returns the name and the used share of each queue and store that has a limit.
    pub fn saturation(&self) -> Vec<(&'static str, f64)> {
        let (node, limits) = (&self.inner, self.limits());
        let share = |used: usize, max: usize| used as f64 / max.max(1) as f64;
        let [reads, writes] = self.load().map(|load| share(load.in_progress, load.limit));
        let queues = self.queues().into_iter().map(|queue| (queue.name, share(queue.used, queue.max)));
        let sessions_max = limits.sessions_max.min(node.writes.sessions_that_fit());
        let others = [
            ("reads", reads),
            ("writes", writes),
            ("log_queue", share(node.log.queued_bytes(), quorate_store::log::QUEUE_BYTES_MAX)),
            ("index_memory", self.index_bytes() as f64 / node.base.config.index_bytes_max as f64),
            ("leases", share(node.state.lease_count(), limits.leases_max)),
            ("lease_memory", node.state.table_use().total() as f64 / node.writes.budgets().table as f64),
            ("watches", share(node.watches.count(), node.watches.bounds().watches)),
            ("watch_memory", share(node.watches.buffered_bytes(), node.watches.bounds().event_bytes)),
            ("sessions", share(node.state.session_count() as usize, sessions_max)),
            ("state_queue", node.state.buffer_fill()),
            ("span_queue", node.base.tracer.queue_fill()),
        ];
        queues.chain(others).collect()
    }

    /// Returns the load of each queue in which large requests take turns.
    pub fn queues(&self) -> Vec<QueueLoad> {
        self.inner.admission.queues().into_iter().chain([self.logins().queue()]).collect()
    }
}
