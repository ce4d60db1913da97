//! What a member measures about itself for its metrics, besides its [status](super::status).

use std::{mem::discriminant, sync::Arc};

use quorate_raft::{read_lease::ReadLeases, traffic::PeerTraffic};
use quorate_telemetry::{measures::Measures, trace::Tracer};
use quorate_transport::Connections;
use quorate_types::{Evidence, Level, NodeId};
use quorate_watch::WATCHES_BYTES_MAX;

use super::{Inner, Node, QueueLoad, call::Call};

impl Node {
    pub fn measures(&self) -> &Measures {
        &self.inner.measures
    }

    pub fn tracer(&self) -> &Tracer {
        &self.inner.tracer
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

    /// Returns the name and the used share of each queue and store that has a limit.
    pub fn saturation(&self) -> Vec<(&'static str, f64)> {
        let (node, limits) = (&self.inner, self.limits());
        let share = |used: usize, max: usize| used as f64 / max.max(1) as f64;
        let [reads, writes] = self.load().map(|load| share(load.in_progress, load.limit));
        let queues = self.queues().into_iter().map(|queue| (queue.name, share(queue.used, queue.max)));
        let others = [
            ("reads", reads),
            ("writes", writes),
            ("log_queue", share(node.log.queued_bytes(), quorate_store::log::QUEUE_BYTES_MAX)),
            ("index_memory", self.index_bytes() as f64 / node.config.index_bytes_max as f64),
            ("leases", share(node.state.lease_count(), limits.leases_max)),
            ("watches", share(node.watches.count(), limits.watches_max)),
            ("watch_memory", share(node.watches.buffered_bytes(), WATCHES_BYTES_MAX)),
            ("sessions", share(node.state.session_count() as usize, limits.sessions_max)),
            ("state_queue", node.state.buffer_fill()),
            ("span_queue", node.tracer.queue_fill()),
        ];
        queues.chain(others).collect()
    }

    /// Returns the load of each queue in which large requests take turns.
    pub fn queues(&self) -> Vec<QueueLoad> {
        self.inner.admission.queues().into_iter().chain([self.logins().queue()]).collect()
    }
}

impl Inner {
    /// Records a read that is about to be answered.
    pub fn record_read(&self, proof: &Evidence, call: &Call) {
        let took = self.env.now().since(call.began);
        let is_asked = |level: &Level| discriminant(level) == discriminant(&proof.level_asked);
        if let Some(level) = Level::ALL.iter().position(is_asked) {
            self.measures.reads[level].record_time(took);
        }
        let mut span = self.tracer.child("read");
        span.backdate(took);
        span.set("quorate.level", proof.level_asked.name());
        span.set("quorate.waited_quorum_us", proof.waited.quorum.as_micros() as u64);
        span.set("quorate.waited_apply_us", proof.waited.apply.as_micros() as u64);
    }
}
