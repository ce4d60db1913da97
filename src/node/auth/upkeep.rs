//! What a member does when the users or roles change.

use std::{convert::Infallible, sync::Arc};

use tokio::sync::Notify;
use tracing::warn;

use crate::node::Inner;

/// Makes idle watches check their permission after each change, and warns once about an open peer port.
pub async fn follow_changes(node: Arc<Inner>, changed: Arc<Notify>) -> Infallible {
    let mut must_warn = node.peer_tls.is_none();
    loop {
        if node.state.is_auth_enabled() {
            node.watches.wake_all();
            if must_warn {
                must_warn = false;
                warn!(
                    "authentication is enabled, but the peer port has no TLS: whoever can reach that port can \
                     bypass all permissions. Give the members certificates, or keep clients away from the port"
                );
            }
        }
        changed.notified().await;
    }
}
