//! TLS between members. Both sides present a certificate signed by the cluster's CA.

use std::sync::Arc;

use quorate_common::env::Env;
use quorate_config::Config;
use quorate_transport::Acceptor;
use quorate_types::Error;

/// Enables TLS for outgoing peer connections, if configured. Also returns the acceptor for incoming ones.
///
/// # Errors
/// `Invalid` if a file cannot be used, or if the configured peers would not take the certificate for a
/// member's. A member that is configured without peers only logs that.
pub fn secure(env: Env, config: &Config) -> Result<(Env, Option<Arc<Acceptor>>), Error> {
    let Some(files) = config.peer_tls() else { return Ok((env, None)) };
    let invalid = |why| Error::Invalid(format!("TLS for peers: {why}"));
    let acceptor = Arc::new(Acceptor::for_members(files).map_err(invalid)?);
    if config.members.len() > 1 || !config.join.is_empty() {
        acceptor.check_own_usages().map_err(invalid)?;
    }
    let net = acceptor.clone().dialling_members(env.net());
    Ok((env.with_net(Arc::new(net)), Some(acceptor)))
}
