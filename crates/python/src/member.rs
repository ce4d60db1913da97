//! A member that runs in this process.

use quorate::{Config, Error, Metrics, Node, Server, StartCause, cli::config_from_json};

use crate::{error::CallError, fork::claim_storage_engine};

/// Reads Python's settings. Their paths become absolute, because Python may change its working directory.
pub fn read_settings(json: &str) -> Result<Config, CallError> {
    let invalid = |why| CallError::Start(StartCause::Settings, Error::Invalid(why));
    config_from_json(json).map(Config::with_absolute_paths).map_err(invalid)
}

pub struct Member {
    pub node: Node,
    /// The client port, if the settings ask for one.
    server: Option<Server>,
}

impl Member {
    pub async fn start(config: Config) -> Result<Member, CallError> {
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
fn serves(config: &Config) -> bool {
    [&config.advertised().client, &config.listen_client, &config.listen_probes]
        .iter()
        .any(|set| !set.is_empty())
}
