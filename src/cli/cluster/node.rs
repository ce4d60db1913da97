//! A member of a local cluster.

use std::{io::ErrorKind, net::TcpListener, path::Path, time::Duration};

use quorate_commands::launcher::{Addrs, MemberDir};
use quorate_types::NodeId;

use super::{
    daemon::{Daemon, Signature},
    error::ClusterError,
    until,
};

/// How long a port may stay in use, since a node that was killed by hand may still be exiting.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct LocalNode {
    pub id: NodeId,
    pub addrs: Addrs,
    pub dir: MemberDir,
    pub daemon: Daemon,
}

impl LocalNode {
    pub fn new(cluster_dir: &Path, id: NodeId, addrs: Addrs) -> LocalNode {
        let dir = MemberDir::new(cluster_dir, id);
        let signature = Signature { command: "serve", option: "--data-dir", path: dir.data() };
        let daemon = Daemon { name: format!("member {id}"), dir: dir.path().to_owned(), signature };
        LocalNode { id, addrs, dir, daemon }
    }

    /// Fails if another program listens on one of the node's ports.
    pub async fn check_ports(&self) -> Result<(), ClusterError> {
        for addr in [&self.addrs.client, &self.addrs.peer] {
            let is_used = || TcpListener::bind(addr).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
            if until(PORT_TIMEOUT, || (!is_used()).then_some(())).await.is_none() {
                return Err(ClusterError::PortInUse(addr.rsplit(':').next().unwrap_or(addr).to_owned()));
            }
        }
        Ok(())
    }
}
