//! A member that runs in this process.

use std::time::Duration;

use futures::FutureExt;
use quorate::{Config, Error, Metrics, Node, Server, StartCause, cli::config_from_json};
use quorate_node::IDENTITY;
use quorate_platform::foreign_owner;
use rustix::process::geteuid;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{error::CallError, fork::claim_storage_engine};

/// How long a start may go on after a signal. One that waits for nobody finishes, and the program then stops as usual.
const TIME_AFTER_SIGNAL: Duration = Duration::from_secs(2);

/// Reads Python's settings. Their paths become absolute, because Python may change its working directory.
pub fn read_settings(json: &str) -> Result<Config, CallError> {
    let invalid = |why| CallError::Start(StartCause::Settings, Error::Invalid(why));
    config_from_json(json).map(Config::with_absolute_paths).map_err(invalid)
}

/// Gives a start up if it is still waiting a moment after a signal.
pub async fn unless_interrupted<T>(
    start: impl Future<Output = Result<T, CallError>>,
    interrupted: CancellationToken,
) -> Result<T, CallError> {
    tokio::select! {
        started = start => started,
        () = interrupted.cancelled().then(|()| sleep(TIME_AFTER_SIGNAL)) => Err(CallError::Interrupted),
    }
}

pub struct Member {
    pub node: Node,
    /// The client port, if the settings ask for one.
    server: Option<Server>,
}

impl Member {
    pub async fn start(config: Config) -> Result<Member, CallError> {
        // File permissions stop other users, but not root. For a shared member, root is a guest and never gets here.
        if geteuid().is_root()
            && config.data_dir.join(IDENTITY).exists()
            && let Some(owner) = foreign_owner(&config.data_dir, IDENTITY)
        {
            tracing::warn!(
                owner,
                "root runs a member on another user's data, and its new files can lock that user out: run as the \
                 owner, or use `chown -R` afterwards"
            );
        }

        claim_storage_engine()?;
        let node = Node::try_start(config).await?;
        if !serves(node.config()) {
            return Ok(Member { node, server: None });
        }
        match node.serve().await {
            Ok(server) => Ok(Member { node, server: Some(server) }),
            Err(error) => {
                // The port's error says more than one of the shutdown would.
                let _ = node.shutdown().await;
                Err(error.into())
            }
        }
    }

    pub fn client_address(&self) -> Option<String> {
        self.server.as_ref().map(|server| server.local_addr().to_string())
    }

    pub fn metrics(&self) -> Metrics {
        self.server.as_ref().map_or_else(|| self.node.metrics(), Server::metrics)
    }

    pub async fn shut_down(self) -> Result<(), Error> {
        match self.server {
            Some(server) => server.shutdown().await.map_err(|error| Error::Stopped(error.to_string())),
            None => self.node.shutdown().await,
        }
    }
}

/// Whether the settings ask for a port that only a `Server` opens.
pub fn serves(config: &Config) -> bool {
    [&config.advertised().client, &config.listen_client, &config.listen_probes]
        .iter()
        .any(|set| !set.is_empty())
}
