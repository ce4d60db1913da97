//! The parts of a member, from the bottom up, and the background tasks of each. A part uses only those above it in
//! this file.

use std::{future::pending, sync::Arc, time::Duration};

use futures::FutureExt;
use quorate_client::recipes::Holders;
use quorate_common::env::is_simulated;
use quorate_raft::{state_machine::Applier, types::Raft};
use quorate_types::Error;
use quorate_watch::Hub;

use super::Starting;
use crate::{
    Inner,
    admission::Admission,
    auth, backup,
    data_dir::{presence, upkeep},
    divergence::{self, Comparison},
    handles::Handles,
    health::{self, Monitor, Vitals},
    identity::{calls::Calls, guard::Guard},
    leader::{self, Leadership, campaign, contact::LeaderContact},
    leases::{Leases, expirer},
    lifecycle::Tasks,
    lock_calls::{self, LockCalls},
    members::{self, MembershipChanges},
    read::{
        Reads,
        index::{Batcher, Proof, ReadIndex, mutants},
        leader_lease::LeaderLease,
        local, recovery, renewal,
    },
    room::{Room, flush, reclaim::Defragmenter, removal, task},
    ticker::Ticker,
    write::{Writes, times},
};

/// Builds the parts. Their tasks are returned, to be started once Raft is initialized.
pub fn assemble(
    starting: Starting,
    handles: &Handles,
    raft: Raft<Applier>,
    vote_guard: Duration,
) -> (Arc<Inner>, Tasks) {
    let Starting { identity, belonging, audit_log, peer_tls, peer_connections, .. } = starting;
    let (base, config, mut tasks) = (&handles.base, &handles.base.config, Tasks::default());
    let ticker = || Ticker::new(base.clone(), handles.applied.progress.clone());
    let admission = Arc::new(Admission::new(&config.limits));

    let leadership = Arc::new(Leadership {
        base: base.clone(),
        raft: raft.clone(),
        log: handles.log.clone(),
        state: handles.state.clone(),
        members: handles.members.clone(),
        health: handles.health.clone(),
        peers: handles.peers.clone(),
        peer_clients: handles.peer_clients.clone(),
        read_leases: handles.read_leases.clone(),
        changed: Default::default(),
        contact: LeaderContact::new(base.env.now()),
        restraint: Default::default(),
        quorum_waiters: Default::default(),
    });
    tasks.add("raft", leader::follow_raft(leadership.clone()));
    tasks
        .add_finite("vote guard", campaign::end_vote_guard(leadership.clone(), identity.clone(), vote_guard));

    let holders = Arc::new(Holders::default());
    let calls = Arc::new(Calls::new(config, &base.env).with_members(handles.peer_clients.clone()));
    let guard = Guard::new(leadership.clone(), belonging.clone(), calls.clone(), holders.clone(), &mut tasks);

    let (defragmenter, defragmentations) = Defragmenter::new();
    let room = Arc::new(Room {
        base: base.clone(),
        leadership: leadership.clone(),
        raft: raft.clone(),
        log: handles.log.clone(),
        state: handles.state.clone(),
        snapshots: handles.snapshots.clone(),
        peers: handles.peers.clone(),
        space: handles.space.clone(),
        defragmenter,
        applied_bytes: handles.applied_bytes.clone(),
        removed_upto: 0.into(),
    });
    tasks.add("compaction", removal::compact(room.clone(), handles.compactor.clone(), ticker()));
    tasks.add("log sync", flush::sync_log(room.clone()));
    tasks.add("state flush", flush::flush_state(room.clone(), ticker()));

    let writes = Arc::new(Writes {
        base: base.clone(),
        leadership: leadership.clone(),
        raft: raft.clone(),
        state: handles.state.clone(),
        members: handles.members.clone(),
        health: handles.health.clone(),
        peers: handles.peers.clone(),
        space: handles.space.clone(),
        peer_clients: handles.peer_clients.clone(),
        admission: admission.clone(),
        deadlines: handles.deadlines.clone(),
    });
    tasks.add("recorded times", times::record_periodically(writes.clone()));
    tasks.add(
        "room",
        task::make_room(room.clone(), writes.clone(), handles.compactor.clone(), defragmentations),
    );

    let [(by_quorum, quorum_reads), (by_lease, lease_reads)] =
        [config.limits.inflight_reads_max; 2].map(Batcher::new);
    let lease = LeaderLease::new(handles.promises.clone(), config, base.env.clock());
    let reads = Arc::new(Reads {
        base: base.clone(),
        leadership: leadership.clone(),
        writes: writes.clone(),
        raft: raft.clone(),
        log: handles.log.clone(),
        state: handles.state.clone(),
        applied: handles.applied.clone(),
        health: handles.health.clone(),
        peer_clients: handles.peer_clients.clone(),
        read_leases: handles.read_leases.clone(),
        admission: admission.clone(),
        read_index: ReadIndex { by_quorum, by_lease, lease, staleness: Default::default() },
    });
    let quorum_reads = mutants::inject(&reads, quorum_reads);
    tasks.add("quorum reads", reads.clone().confirm_batches(Proof::Quorum, quorum_reads));
    tasks.add("lease reads", reads.clone().confirm_batches(Proof::Lease, lease_reads));
    tasks.add("staleness bounds", renewal::renew_staleness_bound(reads.clone()));
    tasks.add_finite("readiness", recovery::become_ready(reads.clone(), identity.clone()));
    if config.local_reads {
        tasks.add("local reads", local::keep_lease(reads.clone()));
    }

    let leases = Arc::new(Leases {
        base: base.clone(),
        leadership: leadership.clone(),
        reads: reads.clone(),
        writes: writes.clone(),
        state: handles.state.clone(),
        members: handles.members.clone(),
        applied: handles.applied.clone(),
        peers: handles.peers.clone(),
        space: handles.space.clone(),
        deadlines: handles.deadlines.clone(),
        renewal_pace: Default::default(),
    });
    tasks.add("lease expiry", expirer::run(leases.clone(), ticker()));
    tasks.add("lease clock", expirer::count_time(leases.clone(), ticker()));

    let lock_calls = Arc::new(LockCalls {
        base: base.clone(),
        leadership: leadership.clone(),
        writes: writes.clone(),
        state: handles.state.clone(),
        known: Default::default(),
    });
    tasks.add("lock calls", lock_calls::withdraw_unneeded(lock_calls.clone(), ticker()));

    let changes = Arc::new(MembershipChanges {
        base: base.clone(),
        leadership: leadership.clone(),
        reads: reads.clone(),
        raft: raft.clone(),
        state: handles.state.clone(),
        members: handles.members.clone(),
        applied: handles.applied.clone(),
        peers: handles.peers.clone(),
        space: handles.space.clone(),
        peer_clients: handles.peer_clients.clone(),
        identity: identity.clone(),
        guard: guard.clone(),
        calls,
        process: belonging.process(),
        audit_log: audit_log.clone(),
    });
    tasks.add("members", members::complete_changes(changes.clone(), ticker()));
    tasks.add("announcement", members::announce(changes.clone(), ticker()));
    tasks.add_finite("removal", members::stop_when_removed(changes.clone(), ticker()));

    let monitor = Arc::new(Monitor {
        base: base.clone(),
        leadership: leadership.clone(),
        log: handles.log.clone(),
        health: handles.health.clone(),
        peer_clients: handles.peer_clients.clone(),
        peers: handles.peers.clone(),
        space: handles.space.clone(),
        vitals: Vitals::new(handles.applying.clone()),
    });
    tasks.add("health", health::examine(monitor.clone()));
    tasks.add("peer probes", health::probe_peers(monitor.clone()));
    tasks.add("giving way", health::give_way(monitor.clone()));

    let comparison = Arc::new(Comparison {
        base: base.clone(),
        leadership: leadership.clone(),
        state: handles.state.clone(),
        applied: handles.applied.clone(),
        peer_clients: handles.peer_clients.clone(),
        identity: identity.clone(),
        positions: handles.positions.clone(),
        members: handles.members.clone(),
        divergence: Default::default(),
    });
    tasks.add("state comparison", divergence::compare_states(comparison.clone()));

    let fencing = upkeep::fence_older_versions(
        base.clone(),
        identity.clone(),
        handles.members.clone(),
        handles.applied.clone(),
    );
    tasks.add_finite("log format", fencing);
    tasks.add("data directory", presence::watch_directory(base.clone(), identity.dir().clone()));

    tasks.add("watches", dispatch_events(handles.watches.clone()));

    let inner = Arc::new(Inner {
        sessions: Default::default(),
        holders,
        update_turns: Default::default(),
        base: base.clone(),
        leadership,
        room,
        writes,
        reads,
        leases,
        lock_calls,
        changes,
        monitor,
        comparison,
        guard,
        admission,
        watches: handles.watches.clone(),
        logins: Default::default(),
        tokens: Default::default(),
        backups: Default::default(),
        state: handles.state.clone(),
        members: handles.members.clone(),
        identity,
        audit_log,
        peer_tls,
        peer_connections,
    });
    add_own_clients(&inner, handles, &mut tasks);
    let failed = Arc::downgrade(&inner);
    base.lifecycle
        .on_failure(move |reason| failed.upgrade().iter().for_each(|node| node.stop_serving(reason)));
    (inner, tasks)
}

/// Adds the tasks that send requests to the whole member, as an embedding program does.
fn add_own_clients(inner: &Arc<Inner>, handles: &Handles, tasks: &mut Tasks) {
    tasks.add("permissions", auth::upkeep::follow_changes(inner.clone(), handles.auth_changed.clone()));
    // A simulated member has no operator who could leave it a file.
    if !is_simulated() {
        tasks.add("root password", auth::root_reset::serve(inner.clone()));
    }
    if let Some(directory) = inner.base.config.backup_location() {
        tasks.add_last("scheduled backups", backup::run_schedule(inner.clone(), directory).map(|()| None));
    }
}

/// Sends committed events to the watches.
async fn dispatch_events(watches: Hub) -> Error {
    match watches.dispatch().await {
        Err(error) => error,
        // The watches are closed because the member is shutting down or has failed.
        Ok(()) => pending().await,
    }
}
