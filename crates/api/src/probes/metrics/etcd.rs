//! The metrics that have etcd's names, labels and meanings, so that etcd's dashboards and alerts work.

use std::sync::atomic::Ordering::Relaxed;

use quorate_node::{Node, Status};

use super::samples::{Samples, label};

/// The metrics that are exported a second time, and etcd's name for each.
const COPIES: [(&str, &str); 11] = [
    ("quorate_has_leader", "etcd_server_has_leader"),
    ("quorate_is_leader", "etcd_server_is_leader"),
    ("quorate_is_learner", "etcd_server_is_learner"),
    ("quorate_leader_changes_total", "etcd_server_leader_changes_seen_total"),
    ("quorate_entries_pending", "etcd_server_proposals_pending"),
    ("quorate_entries_committed_total", "etcd_server_proposals_committed_total"),
    ("quorate_entries_applied_total", "etcd_server_proposals_applied_total"),
    ("quorate_state_size_bytes", "etcd_mvcc_db_total_size_in_bytes"),
    // etcd reports the size that would be left after a defragmentation, which is not known here.
    ("quorate_state_size_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"),
    ("quorate_revision", "etcd_debugging_mvcc_current_revision"),
    ("quorate_compact_revision", "etcd_debugging_mvcc_compact_revision"),
];

pub fn add_copies(samples: &mut Samples) {
    COPIES.iter().for_each(|(own, etcds)| samples.copy(own, etcds));
}

/// Adds the metrics that have no name of Quorate's own.
pub fn add(samples: &mut Samples, node: &Node, status: &Status) {
    let measures = node.measures();
    let help = "The number of writes that failed for lack of a leader, a quorum or time";
    samples.counter("etcd_server_proposals_failed_total", help, measures.proposals_failed.load(Relaxed));
    let help = "How long the log takes to write and sync a group of entries";
    samples.histogram("etcd_disk_wal_fsync_duration_seconds", help, measures.log_writes.buckets());
    let help = "How long the state takes to flush its changes";
    samples.histogram("etcd_disk_backend_commit_duration_seconds", help, measures.state_flushes.buckets());
    let quota = status
        .state_bytes
        .saturating_add(status.free_disk_bytes.saturating_sub(node.config().free_bytes_min));
    let help = "The size of the state at which the disk would be too full for writes";
    samples.gauge("etcd_server_quota_backend_bytes", help, quota as f64);
    add_peers(samples, node, status);
}

fn add_peers(samples: &mut Samples, node: &Node, status: &Status) {
    let traffic = node.peer_traffic();
    // The labels have the ids that etcdctl shows.
    let id = |name, member: u64| label(name, format_args!("{:x}", member ^ status.header.cluster_id));
    let peers = |name| traffic.iter().map(move |(member, traffic)| (id(name, *member), traffic));
    let sent = peers("To").map(|(to, traffic)| (to, traffic.sent_bytes.load(Relaxed)));
    samples.counters("etcd_network_peer_sent_bytes_total", "The size of the messages to a member", sent);
    let received = peers("From").map(|(from, traffic)| (from, traffic.received_bytes.load(Relaxed)));
    samples.counters(
        "etcd_network_peer_received_bytes_total",
        "The size of the messages from a member",
        received,
    );
    let help = "The number of messages to a member that failed in the network or timed out";
    let failures = peers("To").map(|(to, traffic)| (to, traffic.failures.load(Relaxed)));
    samples.counters("etcd_network_peer_sent_failures_total", help, failures);
    let times = peers("To").map(|(to, traffic)| (to, traffic.round_trips.buckets()));
    samples.histograms("etcd_network_peer_round_trip_time_seconds", "The round trip to a member", times);
}
