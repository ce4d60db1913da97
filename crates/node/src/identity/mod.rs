//! Finds out which cluster this member belongs to, and keeps checking that it may serve.
//!
//! The crate `quorate-identity` has the record and the decision. This module gathers the answers, and takes the steps.
//!
//! | when | module |
//! |---|---|
//! | a replica with `peers` has no data | `replica`, which answers as an `empty_replica` meanwhile |
//! | a member with `join` has no data | `join` |
//! | the founding members meet | `founding` |
//! | from the start of Raft until the member stops | `monitor` |
//!
//! All of them reach other processes through `calls`.

pub mod calls;
mod empty_replica;
mod founding;
pub mod join;
mod markers;
pub mod monitor;
pub mod replica;
mod waiting;

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_common::env::random;
use quorate_config::Config;
use quorate_identity::{Call, Directory, IdentityRefusal, Record, Refused, RefusedCause, Settings, Step};
use quorate_raft::{format::LOG_FORMAT, service::BootstrapHandler, types::Peer, wire::IdentifyReply};
use quorate_types::{ClusterId, Error, NodeId};
use tokio::sync::Notify;

pub use self::{
    founding::Founded,
    waiting::{Activity, WARN_AFTER},
};
use crate::{
    data_dir::{identity::Identity, identity_file::IdentityFile, settings::is_founder},
    lifecycle::Lifecycle,
    listeners,
    start_error::{StartCause, StartError},
};

/// What a member knows about the cluster that it belongs to, from the moment its peer port opens. It also answers the
/// identification and bootstrap requests of other processes.
pub struct OwnIdentity {
    config: Config,
    settings: Settings,
    file: Arc<IdentityFile>,
    lifecycle: Lifecycle,
    record: Mutex<Record>,
    /// Signalled when a call from another process has changed the record or the identity.
    news: Notify,
}

impl OwnIdentity {
    /// # Errors
    /// Fails if an earlier run has found that this member has lost its data.
    pub fn open(
        config: &Config,
        file: Arc<IdentityFile>,
        lifecycle: Lifecycle,
    ) -> Result<OwnIdentity, StartError> {
        let (identity, settings) = (file.identity(), settings(config, random().max(1)));
        let enrolled_in = identity.as_ref().map(|own| own.cluster_id);
        let mut memory = identity.as_ref().map(Identity::memory).unwrap_or_default();
        if identity.as_ref().is_some_and(|own| !own.initialized)
            && let Some(origin) = &mut memory.origin
        {
            origin.note_first_start(
                &settings.own,
                settings.addresses().chain([&settings.own]).cloned().collect(),
            );
        }

        let mut record = Record::new(settings.clone(), Directory::Vacant { enrolled_in, left: None }, memory);
        record.recall(markers::refused(&file)?);

        let own_identity = OwnIdentity {
            config: config.clone(),
            settings,
            file,
            lifecycle,
            record: record.into(),
            news: Notify::new(),
        };
        if (is_founder(config) || identity.is_some())
            && let Some(call) = markers::former_cluster(&own_identity.file)?
        {
            return Err(own_identity.error(&IdentityRefusal::LostData(call)));
        }
        Ok(own_identity)
    }

    /// The random number that tells this process from others with the same member id.
    pub fn process(&self) -> u64 {
        self.settings.process
    }

    /// Decides the next step, and notes that the member takes it. A refusal that must outlast a restart is on disk when
    /// this returns.
    fn take_step(&self) -> Step {
        let mut record = self.record.lock();
        let refused_before = record.refused().cloned();
        let step = record.next_step();
        record.observe_step(&step);
        let refused = record.refused().cloned();
        drop(record);

        if refused != refused_before {
            markers::record_refused(&self.file, refused.as_ref());
        }
        if let Step::Stop(IdentityRefusal::LostData(call)) = step {
            markers::record_former_cluster(&self.file, call);
        }
        step
    }

    fn error(&self, refusal: &IdentityRefusal) -> StartError {
        let dir = self.file.dir().path();
        let mut text = refusal.explain(&self.settings, dir);
        if self.record.lock().refused().is_some() {
            text = format!("{text}. {}", Refused::remedy(dir));
        }

        match refusal {
            IdentityRefusal::ClusterExists { .. }
            | IdentityRefusal::LostData(_)
            | IdentityRefusal::StillCalls(_)
            | IdentityRefusal::StillAnswers(_) => StartCause::LostData.because(text),
            IdentityRefusal::OtherSettings { .. }
            | IdentityRefusal::Replaced { .. }
            | IdentityRefusal::LostWrites(_) => StartCause::OtherCluster.because(text),
            IdentityRefusal::Earlier(refused) => match refused.cause {
                RefusedCause::OldClusterRuns => StartCause::LostData.because(text),
                RefusedCause::Copy => StartCause::Copy.because(text),
                RefusedCause::LostWrites => StartCause::OtherCluster.because(text),
            },
            IdentityRefusal::Removed => Error::Removed(self.settings.id).into(),
            IdentityRefusal::MixedFounders(_) => Error::WrongCluster(text).into(),
            IdentityRefusal::Copy { .. } => StartCause::Copy.because(text),
            IdentityRefusal::UnreachableMove { .. }
            | IdentityRefusal::UnlistedMove { .. }
            | IdentityRefusal::UnlistedLeader { .. }
            | IdentityRefusal::UnconfirmedMove { .. } => Error::ChangeRefused(text).into(),
        }
    }
}

/// Returns the part of `config` that the decision reads.
fn settings(config: &Config, process: u64) -> Settings {
    Settings {
        id: config.id,
        own: config.advertised().peer,
        process,
        peers: config.peers.clone(),
        founders: config.founding_peers().len() as u32,
        members: config.members.iter().map(|(id, addr)| (*id, addr.peer.clone())).collect(),
        join: config.join.clone(),
    }
}

/// Returns what a process with these settings says about itself in any state.
fn introduction(settings: &Settings) -> IdentifyReply {
    IdentifyReply {
        member_id: settings.id,
        process: settings.process,
        format: LOG_FORMAT,
        peers: settings.peers.clone(),
        founders: settings.founders,
        ..IdentifyReply::default()
    }
}

impl BootstrapHandler for OwnIdentity {
    fn identify(&self) -> IdentifyReply {
        let (cluster_id, initialized) = self.file.cluster();
        let mut record = self.record.lock();
        // The monitor refreshes the record only once a second. Meanwhile, a copy of this member could start beside it.
        if self.lifecycle.has_been_ready() {
            record.observe_ready();
        }

        let origin = record.memory().origin.clone().unwrap_or_default();
        IdentifyReply {
            cluster_id,
            initialized,
            is_vacant: !initialized && self.config.members == self.config.founding_peers(),
            index_bytes_max: self.config.index_bytes_max,
            is_serving: Some(record.is_serving()),
            revision: record.revision(),
            predecessors: origin.predecessors.into_iter().collect(),
            origin_addr: origin.address,
            origin_list: origin.list.into_iter().collect(),
            gives_way_to: record.memory().winners().into_iter().collect(),
            has_moved: record.has_moved(),
            open_peer_port: listeners::open_peer_port(&self.config, []).unwrap_or_default(),
            voter_addrs: record.voter_addresses().into_iter().cloned().collect(),
            ..introduction(&self.settings)
        }
    }

    fn found(&self, cluster_id: ClusterId, members: BTreeMap<NodeId, Peer>) -> Result<(), Error> {
        founding::check_founders(&self.config, cluster_id, &members)?;
        Ok(self.adopt(cluster_id)?)
    }

    fn called_by_stranger(&self, call: Call, dialled: &str) {
        if self.record.lock().observe_call(call, dialled) {
            self.news.notify_one();
        }
    }
}
