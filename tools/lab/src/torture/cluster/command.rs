//! The command line and the configuration file of a member.

use std::{fs, process::Command};

use quorate_commands::launcher::{Addrs, Bootstrap};
use quorate_common::env::{CLOCK_VARIABLE, DISK_VARIABLE};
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

impl Admission {
    /// Returns the flags that choose the role of a joining member.
    fn flags(self) -> Vec<String> {
        match self {
            Admission::Founder { .. } | Admission::Voter => Vec::new(),
            Admission::Replica => vec!["--learner".into()],
            Admission::Replacement(old) => vec!["--replace".into(), old.to_string()],
        }
    }
}

impl Cluster {
    /// Writes a member's configuration file, and returns the command that starts the member.
    pub(super) fn command(&self, id: NodeId) -> Result<Command, TortureError> {
        let member = self.members.get(&id).ok_or_else(|| unknown(id))?;
        let config = member.dir.path().join("peer-dial.toml");
        fs::write(&config, self.peer_dial_config(id))
            .map_err(TortureError::io("cannot write a member's configuration"))?;

        let mut command = self.bootstrap(id).serve(Command::new(&self.spec.program));
        command.args(["--listen-client", &member.client_addr]).arg("--config").arg(config);
        command.args(member.admission.flags()).args(&self.spec.flags);
        if let Some(certificates) = &self.spec.certificates {
            certificates.add_to(&mut command);
        }

        command.env(CLOCK_VARIABLE, member.dir.path().join(CLOCK_FILE));
        command.env(DISK_VARIABLE, member.dir.path().join(super::DISK_FILE));
        Ok(command)
    }

    fn bootstrap(&self, id: NodeId) -> Bootstrap {
        let data_dir = self.data_dir(id);
        if let Admission::Founder { of } = self.members[&id].admission {
            return Bootstrap::founder(id, (1..=of).map(|id| (id, self.advertised(id))), &data_dir);
        }
        let other = self.members.iter().find(|(other, _)| **other != id);
        Bootstrap::joiner(other.map_or("", |(_, other)| &other.peer_addr), &self.advertised(id), &data_dir)
    }

    /// Returns the addresses that a member advertises. Clients learn only its proxy.
    fn advertised(&self, id: NodeId) -> Addrs {
        Addrs::new(&self.members[&id].peer_addr, self.network().client_addr(id).unwrap_or_default())
    }

    /// Returns the proxies through which a member dials its peers. A member reads them only at its start, so
    /// they include the ids of future replacements.
    fn peer_dial_config(&self, from: NodeId) -> String {
        let mut config = self.network().peer_dial_config(from);
        if let Some(proxy) = self.network().peer_addr(from, REPLACEABLE) {
            let future_ids = (self.members.len() as u64 + 1..).take(REPLACEMENTS_MAX);
            config.extend(future_ids.map(|id| format!("{id} = \"{proxy}\"\n")));
        }
        config
    }
}
