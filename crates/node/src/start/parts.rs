//! Builds the parts of a member. Each is given the parts that it uses, so it comes after them in the list.

use std::{future::pending, sync::Arc, time::Duration};

use futures::FutureExt;
use quorate_client::backend::Holders;
use quorate_common::env::is_simulated;
use quorate_raft::{state_machine::Applier, types::Raft};
use quorate_types::Error;
use quorate_watch::Hub;

use super::Starting;
use crate::embedded::ProgramState;
use crate::{
    Inner, auth, backup,
    capacity::Capacity,
    data_dir::{presence, upkeep},
    divergence::Comparison,
    handles::Handles,
    health::Monitor,
    identity::{calls::Calls, monitor::IdentityMonitor},
    leader::LeaderTracker,
    leases::Leases,
    lifecycle::Tasks,
    lock_calls::LockCalls,
    members::MembershipChanges,
    peer_port::{OpenPort, gate::Gate},
    read::Reads,
    write::Writes,
};

/// Builds the parts. Their tasks are returned, to be started once Raft is initialized.
pub fn assemble(
    starting: Starting,
    handles: &Handles,
    raft: &Raft<Applier>,
    opened: OpenPort,
    vote_guard: Duration,
) -> (Arc<Inner>, Tasks) {
    let Starting { config, env, own_identity, port, lifecycle, is_private, .. } = starting;
    let calls = Arc::new(Calls::new(&config, &env).with_members(handles.peer_clients.clone()));
    let holders = Arc::new(Holders::new(lifecycle.end().clone()));
    let mut tasks = Tasks::default();

    let Handles { base, state, applied, .. } = handles;
    let gate = Arc::new(Gate::new(base.clone(), raft.clone(), state.clone(), applied.clone(), opened));
    let leadership = LeaderTracker::new(handles, raft, vote_guard, &mut tasks);
    let identity_monitor = IdentityMonitor::new(
        handles,
        raft,
        &leadership,
        own_identity,
        calls.clone(),
        holders.clone(),
        &mut tasks,
    );
    let writes = Writes::new(handles, raft, &leadership, &mut tasks);
    let capacity = Capacity::new(handles, raft, &leadership, &writes, &mut tasks);
    let reads = Reads::new(handles, raft, &leadership, &writes, &mut tasks);
    let leases = Leases::new(handles, &leadership, &reads, &writes, is_private, &mut tasks);
    let lock_calls = LockCalls::new(handles, &leadership, &writes, &mut tasks);
    let changes = MembershipChanges::new(
        handles,
        raft,
        &leadership,
        &reads,
        &identity_monitor,
        calls,
        &gate,
        &mut tasks,
    );
    let monitor = Monitor::new(handles, &leadership, &mut tasks);
    let comparison = Comparison::new(handles, &leadership, &mut tasks);
    let program = ProgramState::new(handles, holders, &leadership, &reads, &mut tasks);
    add_upkeep(handles, &mut tasks);

    let inner = Arc::new(Inner {
        leadership,
        identity_monitor,
        writes,
        capacity,
        reads,
        leases,
        lock_calls,
        changes,
        monitor,
        comparison,
        base: handles.base.clone(),
        raft: raft.clone(),
        log: handles.log.clone(),
        state: handles.state.clone(),
        snapshots: handles.snapshots.clone(),
        space: handles.space.clone(),
        members: handles.members.clone(),
        peers: handles.peers.clone(),
        peer_clients: handles.peer_clients.clone(),
        health: handles.health.clone(),
        read_leases: handles.read_leases.clone(),
        applied: handles.applied.clone(),
        admission: handles.admission.clone(),
        watches: handles.watches.clone(),
        identity: handles.identity.clone(),
        audit_log: handles.audit_log.clone(),
        program,
        logins: Default::default(),
        tokens: Default::default(),
        backups: Default::default(),
        peer_tls: port.tls.clone(),
        peer_connections: port.connections.clone(),
        gate,
    });
    add_own_clients(&inner, handles, &mut tasks);
    let member = Arc::downgrade(&inner);
    lifecycle.on_failure(move |reason| {
        if let Some(member) = member.upgrade() {
            member.stop_serving(reason);
        }
    });
    (inner, tasks)
}

/// Adds the tasks that belong to no part, because they need only handles.
fn add_upkeep(handles: &Handles, tasks: &mut Tasks) {
    let Handles { base, identity, members, applied, watches, .. } = handles;
    let fencing =
        upkeep::fence_older_versions(base.clone(), identity.clone(), members.clone(), applied.clone());
    tasks.add_finite("log format", fencing);
    tasks.add("data directory", presence::watch_directory(base.clone(), identity.dir().clone()));
    tasks.add("watches", dispatch_events(watches.clone()));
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
