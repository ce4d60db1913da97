//! Handles calls from other members. Read index requests are handled in `read::index`.

use std::sync::{Arc, OnceLock, Weak};

use futures::FutureExt;
use quorate_common::{
    env::Env,
    pb::{
        convert::member_change,
        v1::{ChangeMembersRequest, ChangeMembersResponse},
    },
};
use quorate_config::{Config, explain_listening};
use quorate_raft::{
    codec::log_id,
    peer_clients::LeaseTime,
    service::{self, BootstrapHandler, LeaderHandler, PeerContext, PeerService, Refusals},
    types::RaftLogId,
    wire::{CompareRequest, Fingerprint, JoinReply, JoinRequest, LeaseRequest, ProposeRequest},
};
use quorate_store::state::{Applied, Caller};
use quorate_telemetry::{debug, warn};
use quorate_transport::{Acceptor, Connections};
use quorate_types::{CallOptions, ClusterId, Error, LogId, NodeId, Revision};

use crate::{
    Inner, StartCause, StartError,
    admission::Origin,
    call::Call,
    data_dir::crash_recovery::{RecoverError, end_of_log},
    lifecycle::Lifecycle,
    listeners,
};

/// A handle to the node for serving peer calls. The reference is weak because the listener may
/// outlive the node.
pub struct NodeHandler(pub Weak<Inner>);

impl NodeHandler {
    pub fn node(&self) -> Result<Arc<Inner>, Error> {
        self.0.upgrade().ok_or(Error::ShuttingDown)
    }

    /// Begins a call forwarded by another member. If the call has no timeout, the other member
    /// cancels it when the client's deadline passes.
    fn begin(&self, origin: Origin, options: CallOptions) -> Result<(Arc<Inner>, Call), Error> {
        let node = self.node()?;
        let timeout = options.timeout.or(Some(node.base.config.timeout_max));
        let call = node.base.begin(CallOptions { timeout, ..options }, origin);
        Ok((node, call))
    }
}

impl LeaderHandler for NodeHandler {
    fn expect_successor(&self) {
        if let Ok(node) = self.node() {
            node.leadership.postpone_campaign(node.leadership.handover_time());
        }
    }

    async fn expect_snapshot(&self, index: u64) -> Result<(), Error> {
        let node = self.node()?;
        node.identity.record(&node.base.lifecycle, move |identity| identity.record_copied(index)).await
    }

    fn has_forgotten(&self, acknowledged: RaftLogId) -> Error {
        let node = match self.node() {
            Ok(node) => node,
            Err(error) => return error,
        };
        let (entry, last) = (log_id(acknowledged), node.leadership.log.last());
        if node.leadership.has_complete_log() {
            return Error::Invalid(format!("member {} never acknowledged {entry}", node.base.config.id));
        }
        let why = format!("the leader reports that it had reached {entry}, but {}", end_of_log(last));
        if let Err(error) = node.identity.record_lost_entry(Some(entry)) {
            warn!(%error, "cannot record that the log has lost entries");
        }
        let error = RecoverError::LostEntries { why, entry: Some(entry) };
        node.base.lifecycle.fail(&error.to_string());
        Error::Stopped("it has lost entries that it had acknowledged".to_owned())
    }

    fn has_lost_writes(&self) -> Error {
        self.node().iter().for_each(|node| node.guard.note_lost_writes());
        Error::Stopped("it has committed entries that the leader lacks".to_owned())
    }

    fn milestones(&self) -> Vec<LogId> {
        self.node().map(|node| node.guard.milestones()).unwrap_or_default()
    }

    fn note_survivor(&self, from: NodeId, revision: Revision) {
        self.node().iter().for_each(|node| node.guard.note_survivor(from, revision));
    }

    fn check_leader(&self, from: NodeId, address: &str) -> Result<(), Error> {
        self.node()?.guard.check_leader(from, address)
    }

    async fn propose(
        &self,
        from: NodeId,
        request: ProposeRequest,
        options: CallOptions,
    ) -> Result<Applied, Error> {
        let origin = Origin::Peer { member: from, client: request.client };
        let (node, call) = self.begin(origin, options)?;
        debug!(request_id = %call.request_id, "received a forwarded write");
        node.writes.propose_forwarded(request.command, call).await
    }

    async fn compare_state(&self, from: NodeId, request: CompareRequest) -> Result<Fingerprint, Error> {
        self.node()?.comparison.answer_comparison(from, request).await
    }

    async fn join(&self, request: JoinRequest) -> Result<JoinReply, Error> {
        self.node()?.changes.join_member(request).await
    }

    async fn change_members(
        &self,
        from: NodeId,
        caller: Caller,
        request: ChangeMembersRequest,
        options: CallOptions,
    ) -> Result<ChangeMembersResponse, Error> {
        let (node, call) = self.begin(Origin::Peer { member: from, client: 0 }, options)?;
        node.changes
            .change_members_here(&member_change(request.change)?, request.force, &Call { caller, ..call })
            .await
    }

    async fn lease(
        &self,
        from: NodeId,
        caller: Caller,
        request: LeaseRequest,
        options: CallOptions,
    ) -> Result<LeaseTime, Error> {
        let (node, call) = self.begin(Origin::Peer { member: from, client: 0 }, options)?;
        debug!(request_id = %call.request_id, ?request, "received a lease request");
        node.leadership.check_is_leader()?;
        node.leases.lease_time_here(request, &Call { caller, ..call }).await
    }
}

/// A peer port that is not open yet.
pub struct PeerPort<'a> {
    pub config: &'a Config,
    pub env: &'a Env,
    pub tls: Option<Arc<Acceptor>>,
    pub lifecycle: &'a Lifecycle,
}

impl PeerPort<'_> {
    /// Serves the port until the lifecycle stops. Only `bootstrap` answers until `context` is set.
    pub async fn open(
        self,
        bootstrap: Arc<impl BootstrapHandler>,
        cluster_id: Arc<OnceLock<ClusterId>>,
        context: Arc<OnceLock<PeerContext<NodeHandler>>>,
    ) -> Result<Arc<Connections>, StartError> {
        let PeerPort { config, env, tls, lifecycle } = self;
        let listening = listeners::listen_for_peers(config, env).await.map_err(|error| {
            let (addr, why) = (listeners::peer_listener(config), explain_listening(error, "listen_peer"));
            StartCause::Address.of(Error::Invalid(format!("cannot listen for peers on {addr}: {why}")))
        })?;
        let (me, env, refusals, stop) = (config.id, env.clone(), Refusals::default(), lifecycle.stopping());
        let service = PeerService { me, cluster_id, env, bootstrap, context, refusals, tls, stop };
        let connections = Connections::new(&service::LIMITS);
        let serving = service.serve(connections.clone(), listening.incoming);
        lifecycle.spawn_last("peer listener", serving.map(|()| Some("it stopped".to_owned())));
        Ok(connections)
    }
}
