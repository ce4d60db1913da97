//! Keeps a founder that has lost its data from founding a second cluster.
//!
//! A founder's settings list only the founding members, and often only the founder itself. With an empty data
//! directory, it cannot ask the members that joined later. They call it, though: a leader sends heartbeats,
//! and members without a leader call all their peers (`contradictions`). So the founder listens for a moment
//! before it founds a cluster.
//!
//! If the former cluster is down or cut off at that time, a sole founder cannot be told from a new one, and
//! serves. It stops once that cluster calls repeatedly, unless its new cluster has had a second member.
//!
//! Restored and recovered members expect calls from the remains of their former cluster. They refuse only their
//! first start, and only if that cluster still has a leader.
//! `docs/adr/0005-bootstrap.md` explains these choices.

use std::{fs, io, sync::Arc, time::Duration};

use quorate_raft::envelope::Envelope;
use quorate_store::atomic_file;
use quorate_telemetry::warn;
use quorate_types::{ClusterId, Error, NodeId, mutant::Mutant};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use super::contradictions::ClusterGuard;
use super::identity::{DataDir, FORMER_CLUSTER};

/// How many heartbeat intervals a founder listens. A member without a leader calls at least every fourth.
const LISTEN_HEARTBEATS: u32 = 7;

/// The calls that other clusters make to this member's address.
pub struct Strangers {
    dir: Arc<DataDir>,
    last: watch::Sender<Option<Envelope>>,
    /// The first call that has followed another one from the same cluster.
    repeated: watch::Sender<Option<Envelope>>,
    /// The last call from a leader.
    from_leader: watch::Sender<Option<Envelope>>,
}

/// The contents of the file [`FORMER_CLUSTER`].
#[derive(Serialize, Deserialize)]
struct FormerCluster {
    /// The cluster that the data directory belonged to at the time of the call, or 0 for none. The record
    /// ceases to apply when the directory joins a cluster or is restored.
    own_cluster_id: ClusterId,
    cluster_id: ClusterId,
    caller: NodeId,
    called: NodeId,
}

impl Strangers {
    pub fn new(dir: Arc<DataDir>) -> Strangers {
        let (last, repeated, from_leader) = Default::default();
        Strangers { dir, last, repeated, from_leader }
    }

    /// Notes a call from another cluster.
    pub fn note(&self, call: Envelope) {
        if Mutant::WipedFounderServes.is_on() || Mutant::LossHidden.is_on() {
            return;
        }
        let earlier = self.last.send_replace(Some(call));
        if earlier.is_some_and(|it| it.cluster_id == call.cluster_id) && self.repeated.borrow().is_none() {
            self.repeated.send_replace(Some(call));
        }
    }

    /// Notes that a call from another cluster was an append, which only a leader sends.
    pub fn note_leader(&self, call: Envelope) {
        self.from_leader.send_replace(Some(call));
    }

    /// Fails if a cluster calls this address within a few heartbeats.
    pub async fn listen_before_founding(&self, heartbeat: Duration) -> Result<(), Error> {
        let call = listen(&self.last, heartbeat).await;
        call.map_or(Ok(()), |call| Err(Error::Invalid(self.record(0, call))))
    }

    /// Fails if the leader of a running cluster calls this address within a few heartbeats.
    pub async fn listen_before_restoring(&self, heartbeat: Duration) -> Result<(), Error> {
        let Some(Envelope { cluster_id, from, to }) = listen(&self.from_leader, heartbeat).await else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "data directory {} would found a new cluster, but cluster {cluster_id} is still running: its leader, \
             member {from}, calls this address as its member {to}. To repair one member, start it on an empty \
             directory with --join and --replace {to}, or with its --peers (docs/runbook.md, \"Wiped voter\"). To \
             replace that cluster, stop its members first",
            self.dir.path().display()
        )))
    }

    /// Fails if an earlier run found that this member has lost its data. `own_cluster_id` is the cluster that
    /// the data directory belongs to, or 0.
    pub fn refuse_recorded(&self, own_cluster_id: ClusterId) -> Result<(), Error> {
        let path = self.dir.join(FORMER_CLUSTER);
        let unreadable = |why: String| Error::Invalid(format!("cannot read {}: {why}", path.display()));
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            text => text.map_err(|error| unreadable(error.to_string()))?,
        };
        let former: FormerCluster =
            toml::from_str(&text).map_err(|error| unreadable(error.message().into()))?;
        match former.own_cluster_id == own_cluster_id {
            true => Err(Error::Invalid(self.explain(&former))),
            false => Ok(()),
        }
    }

    /// Records a call on disk, so that this member does not start again. Returns the reason for the operator.
    fn record(&self, own_cluster_id: ClusterId, call: Envelope) -> String {
        let Envelope { cluster_id, from: caller, to: called } = call;
        let former = FormerCluster { own_cluster_id, cluster_id, caller, called };
        let text = toml::to_string(&former).map_err(io::Error::other);
        if let Err(error) =
            text.and_then(|text| atomic_file::write(&self.dir.join(FORMER_CLUSTER), text.as_bytes()))
        {
            warn!(%error, "cannot record that this member has lost its data");
        }
        self.explain(&former)
    }

    fn explain(&self, former: &FormerCluster) -> String {
        let FormerCluster { cluster_id, caller, called, .. } = former;
        format!(
            "data directory {} does not belong to cluster {cluster_id}, but member {caller} of that cluster \
             called this address as its member {called}: member {called} has lost its data and must not come \
             back under its old id. Replace it: start it on an empty directory with --join and --replace \
             {called} (docs/runbook.md, \"Wiped voter\"). If the data here is the right one, stop that \
             cluster or remove member {called} from it, and delete {}",
            self.dir.path().display(),
            self.dir.join(FORMER_CLUSTER).display()
        )
    }
}

/// Returns the next call, if there is one within a few heartbeats. Earlier calls do not count: their cluster may
/// have been dismantled while the founder waited.
async fn listen(calls: &watch::Sender<Option<Envelope>>, heartbeat: Duration) -> Option<Envelope> {
    let mut calls = calls.subscribe();
    timeout(heartbeat * LISTEN_HEARTBEATS, calls.changed()).await.ok()?.ok()?;
    *calls.borrow()
}

/// Permanently stops a member that founded a cluster alone, once another cluster calls it. The id does not
/// matter, because that cluster may have replaced the founder at the same address. A cluster keeps calling a member that it
/// misses, so one stray call does not count.
pub async fn stop_when_called(guard: Arc<ClusterGuard>) {
    if !guard.bootstrap.identity().is_some_and(|own| own.founded_alone) {
        return;
    }
    let strangers = &guard.bootstrap.strangers;
    let mut calls = strangers.repeated.subscribe();
    let repeated = calls.wait_for(Option::is_some).await.ok().and_then(|last| *last);
    let has_grown = guard.members.highest_id() > guard.base.config.id
        || guard.leadership.membership().nodes().count() > 1;
    if let Some(call) = repeated.filter(|_| !has_grown) {
        guard.base.lifecycle.fail(&strangers.record(guard.base.cluster_id, call));
    }
}
