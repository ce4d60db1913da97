//! The command line and the configuration file of a member.

use std::{fs, process::Command};

use quorate_client::env::CLOCK_VARIABLE;
use quorate_types::NodeId;

use super::{CLOCK_FILE, Cluster, REPLACEABLE, REPLACEMENTS_MAX, unknown};
use crate::torture::TortureError;

/// How a member gets into the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It is one of this many founding members.
    Founder { of: u64 },
    /// It joins as a voter.
    Voter,
    /// It joins as a read replica.
    Replica,
    /// It joins in place of this voter.
    Replacement(NodeId),
}

impl Cluster {
    /// Writes a member's configuration file, and returns the command that starts the member.
    pub(super) fn command(&self, id: NodeId) -> Result<Command, TortureError> {
        let member = self.members.get(&id).ok_or_else(|| unknown(id))?;
        let config = member.dir.join("peer-dial.toml");
        fs::write(&config, self.peer_dial_config(id))
            .map_err(TortureError::io("cannot write a member's configuration"))?;
        let mut command = Command::new(&self.spec.program);
        command.args(["serve", "--listen-client", &member.client_addr]);
        command.arg("--data-dir").arg(self.data_dir(id)).arg("--config").arg(config);
        match member.admission {
            Admission::Founder { of } => self.add_founders(&mut command, id, of),
            Admission::Voter => self.add_join(&mut command, id),
            Admission::Replica => self.add_join(command.arg("--learner"), id),
            Admission::Replacement(old) => self.add_join(command.args(["--replace", &old.to_string()]), id),
        }
        command.args(["--log-format", "json"]).args(&self.spec.flags);
        if let Some(certificates) = &self.spec.certificates {
            certificates.add_to(&mut command);
        }
        command.env(CLOCK_VARIABLE, member.dir.join(CLOCK_FILE));
        Ok(command)
    }

    fn add_founders(&self, command: &mut Command, id: NodeId, founders: u64) {
        command.args(["--id", &id.to_string()]);
        for (id, member) in self.members.range(..=founders) {
            let client_addr = self.network.client_addr(*id).unwrap_or_default();
            command.args(["--member", &format!("{id}={},{client_addr}", member.peer_addr)]);
        }
    }

    fn add_join(&self, command: &mut Command, id: NodeId) {
        command.args(["--advertise-peer", &self.members[&id].peer_addr]);
        command.args(["--advertise-client", self.network.client_addr(id).unwrap_or_default()]);
        let others = self.members.iter().filter(|(other, _)| **other != id);
        command.arg("--join").args(others.map(|(_, other)| &other.peer_addr).take(1));
    }

    /// Returns the proxies through which a member dials its peers. A member reads them only at its start, so
    /// they include the ids of future replacements.
    fn peer_dial_config(&self, from: NodeId) -> String {
        let mut config = self.network.peer_dial_config(from);
        if let Some(proxy) = self.network.peer_addr(from, REPLACEABLE) {
            let future_ids = (self.members.len() as u64 + 1..).take(REPLACEMENTS_MAX);
            config.extend(future_ids.map(|id| format!("{id} = \"{proxy}\"\n")));
        }
        config
    }
}
