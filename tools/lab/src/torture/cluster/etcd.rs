//! The command line of an etcd member.

use std::{env, process::Command};

use quorate_types::NodeId;

use super::{Cluster, socks::Routers};

impl Cluster {
    /// Returns the command that starts a member. etcd ignores the `--initial` flags once it has data.
    pub(super) fn etcd_command(&self, id: NodeId, routers: &Routers) -> Command {
        let member = &self.members[&id];
        let founders =
            self.members.iter().map(|(id, member)| format!("n{id}={}", peer_url(&member.peer_addr)));
        let client_proxy = self.network().client_addr(id).unwrap_or_default();

        let mut command = Command::new(&self.spec.program);
        command.args(["--name", &format!("n{id}"), "--data-dir"]).arg(self.data_dir(id).join("etcd"));
        command.args(["--listen-client-urls", &format!("http://{}", member.client_addr)]);
        command.args(["--advertise-client-urls", &format!("http://{client_proxy}")]);
        command.args(["--listen-peer-urls", &format!("http://{}", member.peer_addr)]);
        command.args(["--initial-advertise-peer-urls", &peer_url(&member.peer_addr)]);
        command.args(["--initial-cluster", &founders.collect::<Vec<_>>().join(",")]).args(&self.spec.flags);

        // The user's variables could point the member at a real cluster, or past the proxies.
        for (name, _) in env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            if upper.ends_with("_PROXY") || (upper.starts_with("ETCD_") && upper != "ETCD_UNSUPPORTED_ARCH") {
                command.env_remove(name);
            }
        }
        command.env("HTTP_PROXY", routers.url(id));
        command
    }
}

/// Returns the URL that a member advertises. Go never uses a proxy for 127.0.0.1, so it names this machine as 0.0.0.0.
fn peer_url(addr: &str) -> String {
    format!("http://{}", addr.replace("127.0.0.1", "0.0.0.0"))
}
