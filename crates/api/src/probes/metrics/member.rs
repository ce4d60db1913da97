//! The metrics of a member's role, its log, its data and its certificates.

use std::{
    sync::atomic::Ordering::Relaxed,
    time::{SystemTime, UNIX_EPOCH},
};

use quorate_node::{ConflictCause, Node, SicknessCause, Status};
use quorate_transport::Acceptor;
use quorate_types::MemberRole;

use super::{
    ClientPort,
    samples::{Samples, label},
};

pub fn add(samples: &mut Samples, node: &Node, status: &Status, commit: &str) {
    add_readiness(samples, Some(status));
    add_role(samples, node, status);
    add_voters(samples, node, status);
    add_build(samples, status, commit);
    add_log(samples, status);
    add_read_leases(samples, node);
    let help = "The members whose data differs from this member's";
    samples.gauge("quorate_diverged_members", help, node.diverged_members() as f64);
    add_data(samples, status);
    add_memory(samples, node, status);
    add_backups(samples, status);
}

/// Adds the metrics that exist even before the member has a status.
pub fn add_readiness(samples: &mut Samples, status: Option<&Status>) {
    let holds = |test: fn(&Status) -> bool| status.is_some_and(test);
    samples.flag("quorate_ready", "1 if the member can serve linearizable reads", holds(|its| its.ready));
    samples.flag(
        "quorate_has_leader",
        "1 if the member has a leader with a quorum",
        holds(|its| its.leader_id.is_some()),
    );
    samples.flag(
        "quorate_is_leader",
        "1 if the member is the leader",
        holds(|its| its.leader_id == Some(its.header.member_id)),
    );
}

fn add_role(samples: &mut Samples, node: &Node, status: &Status) {
    samples.flag("quorate_is_learner", "1 if the member cannot vote", status.role == MemberRole::Learner);
    let is_cause = |cause| status.sickness.is_some_and(|sickness| sickness.cause == cause);
    let causes =
        SicknessCause::ALL.iter().map(|cause| (label("cause", cause.name()), f64::from(is_cause(*cause))));
    samples.gauges(
        "quorate_sick",
        "1 if this part of the member is stuck, or much slower than the majority",
        causes,
    );
    let is_cause = |cause| status.conflict.as_ref().is_some_and(|conflict| conflict.cause() == cause);
    let causes =
        ConflictCause::ALL.iter().map(|cause| (label("cause", cause.name()), f64::from(is_cause(*cause))));
    samples.gauges(
        "quorate_conflict",
        "1 if another cluster answers on the member's list, or a member has writes that the others have lost",
        causes,
    );
    samples.gauge("quorate_term", "The current Raft term", status.header.term as f64);
    let changes = node.measures().leader_changes.load(Relaxed);
    samples.counter("quorate_leader_changes_total", "How often the member has learned of a leader", changes);
    if let Some(age) = status.leader_contact_age {
        let help = "The time since the member last heard from the leader (on the leader, from a quorum)";
        samples.gauge("quorate_leader_contact_age_seconds", help, age.as_secs_f64());
    }
    samples.gauge("quorate_uptime_seconds", "The time since the member started", status.uptime.as_secs_f64());
}

fn add_voters(samples: &mut Samples, node: &Node, status: &Status) {
    let voters = node.members().iter().filter(|member| member.voter).count();
    let help = "The voters that the cluster has, or that the member's list asks for if those are more";
    samples.gauge("quorate_voters_wanted", help, voters.max(status.voters_listed) as f64);

    let help = "The voters that the member reaches, including itself";
    samples.gauge("quorate_voters_reached", help, status.voters_reached as f64);
}

fn add_build(samples: &mut Samples, status: &Status, commit: &str) {
    let build = [
        label("version", env!("CARGO_PKG_VERSION")),
        label("log_store", status.log_store),
        label("commit", commit),
    ];
    samples.info("quorate_build_info", "The version, the log store type and the commit", build.concat());
}

fn add_log(samples: &mut Samples, status: &Status) {
    samples.counter("quorate_entries_committed_total", "Committed log entries", status.commit_index);
    samples.counter("quorate_entries_applied_total", "Applied log entries", status.header.applied_index);
    let pending = status.last_log_index.saturating_sub(status.commit_index);
    samples.gauge("quorate_entries_pending", "The number of uncommitted log entries", pending as f64);
    samples.gauge("quorate_log_first_index", "The first index in the log", status.first_log_index as f64);
    samples.gauge("quorate_log_last_index", "The last index in the log", status.last_log_index as f64);
    samples.gauge("quorate_log_format", "The log format that the cluster writes", status.log_format.into());
    let help = "How many log entries a follower is behind, according to the leader";
    let lag = status.lag.iter().map(|lag| (label("member", lag.id), lag.entries as f64));
    samples.gauges("quorate_follower_lag", help, lag);
}

fn add_read_leases(samples: &mut Samples, node: &Node) {
    let leases = node.read_leases();
    samples.flag(
        "quorate_read_lease_held",
        "1 if the member holds a lease for local reads",
        leases.is_held(),
    );
    let help = "The members with local reads for which this leader's writes wait";
    samples.gauge("quorate_read_lease_borrowers", help, leases.borrowers() as f64);
    let help = "How often writes have waited until the read lease of a silent member ended";
    samples.counter("quorate_read_lease_stalls_total", help, leases.stalls());
}

fn add_data(samples: &mut Samples, status: &Status) {
    samples.gauge("quorate_revision", "The current revision of the store", status.header.revision as f64);
    samples.gauge("quorate_compact_revision", "The oldest readable revision", status.compact_revision as f64);
    samples.gauge("quorate_keys", "The number of keys", status.keys as f64);
    samples.gauge("quorate_leases", "The number of leases and sessions", status.leases as f64);
    samples.gauge("quorate_watches", "The number of open watches", status.watches as f64);
    samples.gauge("quorate_log_size_bytes", "The size of the log on disk", status.log_bytes as f64);
    samples.gauge("quorate_state_size_bytes", "The size of the state on disk", status.state_bytes as f64);
    samples.gauge("quorate_disk_free_bytes", "The free disk space", status.free_disk_bytes as f64);
    let help = "1 if disk space is too low for writes that add data";
    samples.flag("quorate_disk_low", help, status.low_space.is_some());
}

fn add_memory(samples: &mut Samples, node: &Node, status: &Status) {
    let early = node.measures().early_compactions.load(Relaxed);
    samples.counter(
        "quorate_early_compactions_total",
        "How often the member compacted history for lack of room",
        early,
    );
    let (index, index_max) = (node.index_bytes() as f64, node.config().index_bytes_max as f64);
    samples.gauge("quorate_index_memory_bytes", "The estimated memory used by keys", index);
    samples.gauge("quorate_index_memory_max_bytes", "The memory limit for keys", index_max);
    samples.gauge(
        "quorate_watch_memory_bytes",
        "The memory used by unsent events",
        status.watch_bytes as f64,
    );
    samples.gauge("quorate_session_memory_bytes", "The memory used by sessions", status.session_bytes as f64);
}

fn add_backups(samples: &mut Samples, Status { backups, .. }: &Status) {
    samples.counter("quorate_backups_completed_total", "Completed periodic backups", backups.completed);
    samples.counter("quorate_backups_failed_total", "Failed periodic backups", backups.failed);
    if let Some(unix_ms) = backups.completed_at_ms {
        let help = "When the member completed its last periodic backup, in Unix time";
        samples.gauge("quorate_backup_completed_time_seconds", help, unix_ms as f64 / 1000.0);
    }
}

pub fn add_certificates(samples: &mut Samples, node: &Node, port: Option<&ClientPort>) {
    let client = port.map(|port| ("client", port.tls.as_deref()));
    let ports = client.into_iter().chain([("peer", node.peer_tls())]);
    let help = "When the member's certificate for a port expires, in Unix time; +Inf without TLS";
    let expiries =
        ports.clone().map(|(port, tls)| (label("port", port), unix_time(tls.map(Acceptor::expiry))));
    samples.gauges("quorate_certificate_expiry_time_seconds", help, expiries);
    let help = "When the first CA that a port trusts expires, in Unix time; +Inf without one";
    let expiries =
        ports.map(|(port, tls)| (label("port", port), unix_time(tls.and_then(Acceptor::ca_expiry))));
    samples.gauges("quorate_ca_expiry_time_seconds", help, expiries);
}

fn unix_time(time: Option<SystemTime>) -> f64 {
    time.map_or(f64::INFINITY, |time| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64())
}
