//! Opens the port on which the other members call this one.

pub mod private;

use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use quorate_common::env::{Env, Incoming};
use quorate_config::{Config, explain_listening};
use quorate_raft::service::{self, BootstrapHandler, LeaderHandler, PeerContext, PeerService, Refusals};
use quorate_transport::{Acceptor, Connections};
use quorate_types::ClusterId;

use crate::{
    lifecycle::Lifecycle,
    listeners,
    start_error::{IoOrigin, StartCause, StartError},
};

/// A peer port that is not open yet.
pub struct PeerPort<'a> {
    pub config: &'a Config,
    pub env: &'a Env,
    pub tls: Option<Arc<Acceptor>>,
    pub lifecycle: &'a Lifecycle,
}

impl PeerPort<'_> {
    /// Serves the port until the lifecycle stops. Only `bootstrap` answers until `context` is set.
    pub async fn open<Handler: LeaderHandler>(
        self,
        bootstrap: Arc<impl BootstrapHandler>,
        cluster_id: Arc<OnceLock<ClusterId>>,
        context: Arc<OnceLock<PeerContext<Handler>>>,
    ) -> Result<Arc<Connections>, StartError> {
        let PeerPort { config, env, .. } = self;
        let listening = listeners::listen_for_peers(config, env).await.map_err(|error| {
            let addr = listeners::peer_listener(config);
            let why = explain_listening(error, "listen_peer");
            StartCause::Address
                .because(format!("cannot listen for peers on {addr}: {why}"))
                .with_origin(IoOrigin(why))
        })?;
        Ok(self.serve(listening.incoming, bootstrap, cluster_id, context))
    }

    /// Like [`PeerPort::open`], for connections that the caller accepts.
    pub fn serve<Handler: LeaderHandler>(
        self,
        incoming: Incoming,
        bootstrap: Arc<impl BootstrapHandler>,
        cluster_id: Arc<OnceLock<ClusterId>>,
        context: Arc<OnceLock<PeerContext<Handler>>>,
    ) -> Arc<Connections> {
        let PeerPort { config, env, tls, lifecycle } = self;
        let (me, env, refusals, stop) = (config.id, env.clone(), Refusals::default(), lifecycle.stopping());
        let service = PeerService { me, cluster_id, env, bootstrap, context, refusals, tls, stop };
        let connections = Connections::new(&service::LIMITS);
        let serving = service.serve(connections.clone(), incoming);
        lifecycle.spawn_last("peer listener", serving.map(|()| Some("it stopped".to_owned())));
        connections
    }
}
