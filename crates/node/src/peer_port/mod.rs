//! Opens the port on which the other members call this one.

pub mod gate;
pub mod private;
pub mod protection;

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use quorate_common::env::{Env, Incoming};
use quorate_config::{Config, explain_listening};
use quorate_raft::service::{self, BootstrapHandler, LeaderHandler, PeerContext, PeerService, Refusals};
use quorate_transport::{Acceptor, Connections};
use quorate_types::{ClusterId, NodeId};
use tokio_util::sync::CancellationToken;

use crate::{
    lifecycle::Lifecycle,
    listeners,
    start_error::{IoOrigin, StartCause, StartError},
};

/// What answers the calls of peers. It can serve several listeners, which share its limits.
pub struct PeerPort<Bootstrap> {
    pub id: NodeId,
    pub env: Env,
    pub tls: Option<Arc<Acceptor>>,
    pub lifecycle: Lifecycle,
    pub connections: Arc<Connections>,
    pub bootstrap: Arc<Bootstrap>,
    pub cluster_id: Arc<OnceLock<ClusterId>>,
}

/// The address of the port, and the means to close it.
pub struct OpenPort {
    pub address: SocketAddr,
    /// `None` for a private member, which has not opened its port.
    pub closer: Option<CancellationToken>,
}

/// Returns the connections of a new port.
pub fn no_connections() -> Arc<Connections> {
    Connections::new(&service::LIMITS)
}

impl<Bootstrap: BootstrapHandler> PeerPort<Bootstrap> {
    /// Listens on the configured address, and serves it.
    pub async fn open<Handler: LeaderHandler>(
        &self,
        config: &Config,
        context: Arc<OnceLock<PeerContext<Handler>>>,
    ) -> Result<OpenPort, StartError> {
        let listener = listeners::listen_for_peers(config, &self.env).await.map_err(|error| {
            let addr = listeners::peer_listener(config);
            let why = explain_listening(error, "listen_peer");
            StartCause::Address
                .because(format!("cannot listen for peers on {addr}: {why}"))
                .with_origin(IoOrigin(why))
        })?;
        Ok(OpenPort { address: listener.addr, closer: Some(self.serve(listener.incoming, context)) })
    }

    /// Serves connections until the lifecycle stops, or until the returned token closes them at once. Only `bootstrap`
    /// answers until `context` is set.
    pub fn serve<Handler: LeaderHandler>(
        &self,
        incoming: Incoming,
        context: Arc<OnceLock<PeerContext<Handler>>>,
    ) -> CancellationToken {
        let service = PeerService {
            me: self.id,
            cluster_id: self.cluster_id.clone(),
            env: self.env.clone(),
            bootstrap: self.bootstrap.clone(),
            context,
            refusals: Refusals::default(),
            tls: self.tls.clone(),
            stop: self.lifecycle.stopping(),
        };
        let closer = CancellationToken::new();

        let serving =
            closer.clone().run_until_cancelled_owned(service.serve(self.connections.clone(), incoming));
        self.lifecycle.spawn_last("peer listener", async { serving.await.map(|()| "it stopped".to_owned()) });
        closer
    }
}
