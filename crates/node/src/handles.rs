//! The handles that Raft and the member's parts share. They exist before either, and each part takes those that it needs.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use quorate_audit::AuditLog;
use quorate_common::env::Env;
use quorate_config::machine;
use quorate_raft::{
    health::{Health, Stopwatch},
    log_store::LogStore,
    members::Members,
    network::Network,
    peer_clients::PeerClients,
    peers::{IndexLimit, Peers},
    promises::Promises,
    read_lease::ReadLeases,
    snapshots::SnapshotStore,
    space::DiskSpace,
    state_machine::{Applier, CommitSink},
};
use quorate_store::state::{Command, Committed, Compactor, Outcome, StateReader, View};
use quorate_telemetry::stages::{Stage, Stages};
use quorate_types::{Error, mutant::Mutant};
use quorate_watch::{Bounds, Hub};
use tokio::{sync::Notify, time::Instant};

use crate::{
    admission::Admission,
    applied::{ApplyProgress, Positions},
    base::Base,
    data_dir::{crash_recovery::RecoveredState, identity_file::IdentityFile},
    deadlines::Deadlines,
    embedded::contention::Contention,
    ticker::Ticker,
};

pub struct Handles {
    pub base: Arc<Base>,
    pub identity: Arc<IdentityFile>,
    /// The random number that tells this process from others with the same member id.
    pub process: u64,
    pub audit_log: Option<Arc<AuditLog>>,
    pub admission: Arc<Admission>,
    pub log: LogStore,
    pub state: StateReader,
    pub compactor: Compactor,
    pub snapshots: Arc<SnapshotStore>,
    pub space: Arc<DiskSpace>,
    pub members: Arc<Members>,
    pub peer_clients: Arc<PeerClients>,
    pub peers: Arc<Peers>,
    pub health: Arc<Health>,
    pub promises: Arc<Promises>,
    pub read_leases: Arc<ReadLeases>,
    pub applied: Arc<ApplyProgress>,
    /// The size of the entries that were applied since the last snapshot.
    pub applied_bytes: Arc<AtomicU64>,
    /// Times the batches that are applied.
    pub applying: Stopwatch,
    pub deadlines: Arc<Deadlines>,
    pub positions: Arc<Positions>,
    pub contention: Arc<Contention>,
    pub watches: Hub,
    pub auth_changed: Arc<Notify>,
}

impl Handles {
    /// Returns the handles, and the state machine that Raft will drive.
    pub fn open(
        base: Arc<Base>,
        identity: &Arc<IdentityFile>,
        process: u64,
        audit_log: Option<Arc<AuditLog>>,
        recovered: RecoveredState,
    ) -> Result<(Handles, Applier), Error> {
        let RecoveredState { log, generations, machine, snapshots, bytes_since_snapshot } = recovered;
        let (config, recovered_to) = (&base.config, log.state().last.map(|at| at.index));
        let (read_leases, voter) = (Arc::new(ReadLeases::new(base.env.clone(), config)), identity.clone());
        let log = LogStore::new(log, config.entry_cache_bytes)
            .with_stages(base.stages.clone())
            .with_write_times(base.measures.log_writes.clone())
            .with_tracer(base.tracer.clone())
            .with_read_leases(read_leases.clone())
            .with_snapshots(snapshots.clone())
            .on_vote(move || voter.record_initialized().map_err(io::Error::other));

        machine.set_cache_bytes(config.value_cache_bytes);
        let (state, compactor) = (machine.reader(), machine.compactor());
        let watch_bytes = machine::watch_bytes_max(&config.limits, machine::memory());
        let publisher = Publisher {
            env: base.env.clone(),
            stages: base.stages.clone(),
            watches: Hub::new(state.clone(), Bounds::new(config.limits.watches_max, watch_bytes)),
            deadlines: Arc::default(),
            positions: Arc::default(),
            contention: Arc::default(),
            auth_changed: Arc::default(),
        };
        publisher.positions.record(&state.view());
        let applier =
            Applier::new(machine, generations, log.clone(), snapshots.clone(), Box::new(publisher.clone()));
        // Otherwise a member that restarts often would never take a snapshot.
        applier.applied_bytes().fetch_add(bytes_since_snapshot, Ordering::Relaxed);
        let is_new = identity.identity().is_some_and(|own| own.awaits_data);
        let applied = ApplyProgress::new(applier.progress(), recovered_to, is_new);

        let (members, dir) = (applier.members()?, identity.dir().clone());
        let peer_clients =
            PeerClients::new(config.id, base.cluster_id, base.env.net(), config.peer_dial.clone())
                .with_process(process, &config.advertised().peer)
                .with_members(members.clone())
                .with_heartbeat(config.heartbeat);
        let space =
            DiskSpace::new(config.free_bytes_min, config.limits.request_bytes_max, move || dir.free_space());
        let peers = Peers::new(config);
        if let Some((member, bytes)) = identity.identity().and_then(|own| own.smallest_voter) {
            peers.recall(IndexLimit { bytes, member });
        }
        let handles = Handles {
            identity: identity.clone(),
            process,
            audit_log,
            admission: Arc::new(Admission::new(&config.limits)),
            log,
            state,
            compactor,
            snapshots,
            space: Arc::new(space),
            members,
            peer_clients: Arc::new(peer_clients),
            peers: Arc::new(peers),
            health: Arc::new(Health::new(config)),
            promises: Arc::new(Promises::new(config.promise())),
            read_leases,
            applied: Arc::new(applied),
            applied_bytes: applier.applied_bytes(),
            applying: applier.batches(),
            deadlines: publisher.deadlines,
            positions: publisher.positions,
            contention: publisher.contention,
            watches: publisher.watches,
            auth_changed: publisher.auth_changed,
            base,
        };
        Ok((handles, applier))
    }

    pub fn ticker(&self) -> Ticker {
        Ticker::new(self.base.clone(), self.applied.changes())
    }

    /// Returns what Raft needs to call the other members.
    pub fn network(&self) -> Network {
        Network {
            me: self.base.config.id,
            log: self.log.clone(),
            health: self.health.clone(),
            peer_clients: self.peer_clients.clone(),
            snapshots: self.snapshots.clone(),
            promises: self.promises.clone(),
            read_leases: self.read_leases.clone(),
            peers: self.peers.clone(),
            answer_timeout: self.base.config.election_timeout_max,
        }
    }
}

/// Publishes the changes made by applied entries. It runs on the apply path, so it must be fast.
#[derive(Clone)]
struct Publisher {
    env: Env,
    deadlines: Arc<Deadlines>,
    positions: Arc<Positions>,
    contention: Arc<Contention>,
    watches: Hub,
    /// Notified when the users or roles may have changed.
    auth_changed: Arc<Notify>,
    stages: Arc<Stages>,
}

impl CommitSink for Publisher {
    fn applied(&self, command: &Command, outcome: &Outcome) {
        self.contention.observe(command, outcome);
    }

    fn committed(&self, committed: Committed, view: &View, began: Instant) {
        if !committed.leases.is_empty() {
            self.deadlines.update(&committed.leases, self.deadlines.clock.wake(self.env.now()));
        }
        if committed.has_auth_changes {
            self.auth_changed.notify_one();
        }
        self.positions.record(view);
        self.watches.publish(committed.events, view.revision);
        self.stages.record(Stage::Apply, began.elapsed());
    }

    fn replaced(&self, view: &View) {
        self.positions.record(view);
        self.deadlines.forget_last_reading();
        self.auth_changed.notify_one();
        if !Mutant::SnapshotWithoutWatchEvent.is_on() {
            self.watches.reset(view.revision);
        }
    }
}
