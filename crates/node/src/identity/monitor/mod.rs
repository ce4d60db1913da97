//! The part of a running member that decides whether it may serve, and acts on that.
//!
//! `survey` keeps the record current. After each change, [`IdentityMonitor::act`] takes the step that the decision returns.

mod histories;
mod moves;
mod survey;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_client::backend::Holders;
use quorate_identity::{Conflict, Data, Directory, IdentityRefusal, Memory, Step};
use quorate_raft::{
    log_store::LogStore, members::Members, peer_clients::PeerClients, peers::Peers, state_machine::Applier,
    types::Raft,
};
use quorate_store::state::StateReader;
use quorate_telemetry::{error, info, warn};
use quorate_types::{Error, NodeId};
use tokio::time::Instant;

use super::{OwnIdentity, calls::Calls};
use crate::{
    base::Base,
    handles::Handles,
    leader::LeaderTracker,
    lifecycle::Tasks,
    start_error::{StartCause, StartError},
};

/// A member counts as leaderless after this many heartbeat intervals, and then calls its peers at that interval.
const CALL_HEARTBEATS: u32 = 2;

/// How often a conflict that lasts is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

pub struct IdentityMonitor {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    raft: Raft<Applier>,
    log: LogStore,
    state: StateReader,
    members: Arc<Members>,
    peers: Arc<Peers>,
    peer_clients: Arc<PeerClients>,
    own_identity: Arc<OwnIdentity>,
    calls: Arc<Calls>,
    holders: Arc<Holders>,
    /// The conflict of the last step, and when it was last logged.
    conflict: Mutex<Option<(Conflict, Instant)>>,
    /// The memory that was last given to the disk.
    saved: Mutex<Memory>,
}

impl IdentityMonitor {
    /// Builds the part, and adds its task.
    pub fn new(
        handles: &Handles,
        raft: &Raft<Applier>,
        leadership: &Arc<LeaderTracker>,
        own_identity: Arc<OwnIdentity>,
        calls: Arc<Calls>,
        holders: Arc<Holders>,
        tasks: &mut Tasks,
    ) -> Arc<IdentityMonitor> {
        let saved = handles.identity.identity().map(|own| own.memory()).unwrap_or_default();
        let monitor = Arc::new(IdentityMonitor {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            raft: raft.clone(),
            log: handles.log.clone(),
            state: handles.state.clone(),
            members: handles.members.clone(),
            peers: handles.peers.clone(),
            peer_clients: handles.peer_clients.clone(),
            own_identity,
            calls,
            holders,
            conflict: None.into(),
            saved: saved.into(),
        });
        tasks.add_finite("identity", monitor.clone().keep_asking());
        monitor
    }

    /// Asks the list once, and takes the first step. Call this before the member serves or answers Raft's calls.
    pub async fn check_at_start(&self) -> Result<(), StartError> {
        let founders = self.refresh(true).founders;
        self.ask_once().await;

        // A peer has called this member removed. The next answers show whether that counts.
        if *self.peer_clients.removal().borrow() {
            self.ask_once().await;
        }
        self.act().await?;

        let (confirmed, doubtful) = {
            let record = self.own_identity.record.lock();
            (record.confirmed_addresses(), record.doubtful_addresses())
        };
        for (setting, addr) in doubtful {
            warn!(setting, addr, "no member of this cluster is known at a configured address");
        }
        self.own_identity.file.record_history(founders, confirmed)
    }

    /// The conflict that this member is a part of, if there is one.
    pub fn conflict(&self) -> Option<Conflict> {
        self.conflict.lock().as_ref().map(|(conflict, _)| conflict.clone())
    }

    /// Fails while this member stands aside.
    pub fn check_serves(&self) -> Result<(), Error> {
        if !self.peers.stands_aside() {
            return Ok(());
        }
        Err(refusal_of_requests(self.conflict().as_ref()))
    }

    /// Notes that this member has applied its removal.
    pub fn note_removal(&self) {
        self.own_identity.record.lock().observe_removal();
        self.own_identity.news.notify_one();
    }

    /// Whether this is a replica that has learned of its removal before it was ever ready. Had its peers been running when
    /// it started, it would have joined again at once.
    pub fn was_removed_while_down(&self) -> bool {
        !self.base.config.peers.is_empty() && !self.base.lifecycle.has_been_ready()
    }

    /// Brings the record's view of this member's own data up to date, and returns it.
    fn refresh(&self, is_starting: bool) -> Data {
        let stored = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let members = stored.nodes().map(|(id, peer)| (*id, peer.peer_addr.clone()));
        let view = self.state.view();
        let mut data = Data {
            cluster_id: self.base.cluster_id,
            revision: view.revision,
            applied: view.applied,
            members: members.collect(),
            voters: stored.membership().get_joint_config().clone(),
            is_starting,
            has_been_ready: self.base.lifecycle.has_been_ready(),
            has_leader: self.has_leader(),
            ..Data::default()
        };
        data.highest_id = data.members.keys().copied().fold(self.members.highest_id(), NodeId::max);
        if let Some(own) = self.own_identity.file.identity() {
            (data.founded_alone, data.known_addresses, data.founders) =
                (own.founded_alone, own.addresses, own.founders);
        }
        if data.founders.is_empty() && is_starting {
            let has_never_changed = data.highest_id == 1 || stored.log_id().is_some_and(|at| at.index == 0);
            data.founders = self.unrecorded_founders(&data, has_never_changed);
        }

        // Once a move is committed, the membership no longer shows it.
        let mut record = self.own_identity.record.lock();
        let home = data.members.get(&self.base.config.id).filter(|_| is_starting);
        data.has_moved =
            record.has_moved() || home.is_some_and(|home| *home != self.own_identity.settings.own);

        record.set_directory(Directory::Member(data.clone()));
        data
    }

    /// Older versions did not record the founders, and the first entry of the log may be purged.
    fn unrecorded_founders(&self, data: &Data, has_never_changed: bool) -> BTreeSet<NodeId> {
        match has_never_changed {
            true => data.members.keys().copied().collect(),
            false => self.log.founders().unwrap_or_default(),
        }
    }

    fn has_leader(&self) -> bool {
        let silence_max = self.base.config.heartbeat * CALL_HEARTBEATS;
        self.leadership.leader_contact_age().is_some_and(|age| age <= silence_max)
    }

    /// Takes the next step. Fails if that is to stop.
    async fn act(&self) -> Result<(), StartError> {
        let step = self.own_identity.take_step();
        match &step {
            Step::Serve(conflict) => self.take_stand(conflict.clone()),
            Step::StandAside(conflict) | Step::Stop(IdentityRefusal::LostWrites(conflict)) => {
                self.take_stand(Some(conflict.clone()));
            }
            Step::Stop(_) | Step::Bootstrap(_) | Step::Join(_) | Step::Resume | Step::Wait(_) => {}
        }
        self.hold_back_beside_voters();
        self.save_memory().await;

        let Step::Stop(refusal) = step else { return Ok(()) };
        match refusal {
            IdentityRefusal::LostWrites(_) => self.report_lost_writes().await,
            IdentityRefusal::Removed => {
                if let Err(error) = self.own_identity.file.record_removed() {
                    warn!(%error, "cannot record that this member was removed");
                }
            }
            _ => {}
        }
        Err(self.own_identity.error(&refusal))
    }

    /// Stops the running member.
    fn stop(&self, refusal: &StartError) {
        let mut reason = refusal.to_string();
        if refusal.cause() == StartCause::Removed && self.was_removed_while_down() {
            reason.push_str(", while it was down. Restart this replica, and it joins again");
        }
        self.base.lifecycle.fail(&reason);
    }

    /// Stands aside or serves, as `conflict` demands.
    fn take_stand(&self, conflict: Option<Conflict>) {
        let stands_aside = conflict.as_ref().is_some_and(|conflict| !conflict.is_serving());
        let refusal = stands_aside.then(|| refusal_of_requests(conflict.as_ref()));
        self.log_and_keep(conflict);

        self.peers.stand_aside(stands_aside);
        if self.base.lifecycle.suspend(stands_aside) {
            self.holders.set_refusal(refusal);
        }
    }

    fn log_and_keep(&self, conflict: Option<Conflict>) {
        let (mut last, now) = (self.conflict.lock(), Instant::now());
        let Some(conflict) = conflict else {
            if last.take().is_some() {
                info!("the conflict has ended");
            }
            return;
        };
        let known =
            last.as_ref().filter(|(last, at)| last.is_like(&conflict) && now < *at + REMINDER_INTERVAL);
        let logged_at = known.map(|(_, at)| *at).unwrap_or_else(|| {
            match conflict.is_serving() {
                true => warn!("{conflict}"),
                false => error!("{conflict}"),
            }
            now
        });
        *last = Some((conflict, logged_at));
    }

    async fn save_memory(&self) {
        let memory = {
            let (record, mut saved) = (self.own_identity.record.lock(), self.saved.lock());
            if record.memory().is_like(&saved) {
                return;
            }
            saved.clone_from(record.memory());
            saved.clone()
        };
        let saving = self.own_identity.file.record(&self.base.lifecycle, |file| file.record_memory(memory));
        if let Err(error) = saving.await {
            warn!(%error, "cannot record what this member knows about other clusters: a restart would forget it");
        }
    }

    fn other_members(&self) -> Vec<(NodeId, String)> {
        self.leadership.peer_addrs().into_iter().filter(|(id, _)| *id != self.base.config.id).collect()
    }
}

/// The error for the requests to a member that stands aside. Clients then try another member.
fn refusal_of_requests(conflict: Option<&Conflict>) -> Error {
    Error::NotReady(conflict.map_or_else(|| "it stands aside".to_owned(), Conflict::to_string))
}
