//! TLS between members. Both sides present a certificate signed by the cluster's CA.

use std::sync::Arc;

use quorate_client::{env::Env, tls::TlsNet};
use quorate_types::Error;

use crate::{config::Config, transport::Acceptor};

/// Enables TLS for outgoing peer connections, if configured. Also returns the acceptor for incoming ones.
///
/// # Errors
/// `Invalid` if a file cannot be used.
pub fn secure(env: Env, config: &Config) -> Result<(Env, Option<Arc<Acceptor>>), Error> {
    let Some(files) = config.peer_tls() else { return Ok((env, None)) };
    let invalid = |why| Error::Invalid(format!("TLS for peers: {why}"));
    let net = TlsNet::new(env.net(), files.clone()).map_err(invalid)?;
    let acceptor = Acceptor::for_members(files).map_err(invalid)?;
    Ok((env.with_net(Arc::new(net)), Some(Arc::new(acceptor))))
}
