//! The options for testing the user's own client.

use std::time::Duration;

use clap::Args;
use quorate_commands::Failure;

use super::parse_names;
use crate::{
    cli::duration_from,
    torture::{
        Part,
        external::{self, ClientFault, Program},
    },
};

/// The default of `--nemesis` with `--client`: the faults that a client notices.
const FAULTS: [&str; 12] = [
    "lost-answer",
    "cut-off",
    "pause",
    "client",
    "partition",
    "kill",
    "drop",
    "reset",
    "slow",
    "restart",
    "client-pause",
    "client-kill",
];

#[derive(Debug, Args)]
pub(super) struct ClientArgs {
    /// Test your own client: a shell command that responds to operations in JSON lines (docs/torture-client.md).
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    client: Option<String>,
    /// With --client: the number of locks. Two copies of the client compete for each.
    #[arg(long, requires = "client", default_value_t = 8, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=100))]
    holders: u16,
    /// With --client: the time to live of a lock, in whole seconds.
    #[arg(long, requires = "client", default_value = "3s", value_name = "TIME", value_parser = parse_ttl)]
    lock_ttl: Duration,
    /// With --client: how long the client may take to start, or to respond. With --serve, raise it for servers
    /// that are slow to start, to stop or to recover.
    #[arg(long, requires = "client", default_value = "20s", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_secs(1)))]
    pub client_timeout: Duration,
}

/// etcd grants whole seconds, and at least two.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = duration_from(Duration::from_secs(2))(text)?;
    if ttl.subsec_nanos() == 0 { Ok(ttl) } else { Err("must be a whole number of seconds".to_owned()) }
}

impl ClientArgs {
    pub fn is_given(&self) -> bool {
        self.client.is_some()
    }

    /// The default of `--nemesis`.
    pub fn default_faults(&self) -> &'static [&'static str] {
        if self.client.is_some() { &FAULTS } else { &["all"] }
    }

    /// Parses the names of `--workload`.
    pub fn parts(&self, names: &[String]) -> Result<Vec<Part>, Failure> {
        if self.client.is_none() {
            return parse_names(names, &Part::ALL);
        }

        let parts = parse_names(names, &external::PARTS)?;
        let possible = [&external::PARTS[..], &external::OPTIONAL_PARTS].concat();
        match parts.iter().find(|part| !possible.contains(part)) {
            None => Ok(parts),
            Some(part) => Err(Failure::usage(format!(
                "the workload {part} does not apply to --client: choose from {}",
                Vec::from_iter(possible.into_iter().map(Part::name)).join(", ")
            ))),
        }
    }

    /// How many operations per second the holders add to `--rate`.
    pub fn extra_rate(&self) -> u64 {
        self.client.as_ref().map_or(0, |_| u64::from(self.holders) * external::POLLS_PER_SECOND)
    }

    /// Returns the program to test, if there is one. Takes the faults of clients out of the `names` of `--nemesis`.
    pub fn program(&self, names: &mut Vec<String>) -> Result<Option<Program>, Failure> {
        let is_named = |wanted: &str| names.iter().any(|name| name == wanted);
        let Some(command) = self.client.clone() else {
            return match ClientFault::ALL.into_iter().find(|fault| is_named(fault.name())) {
                Some(fault) => Err(Failure::usage(format!("the nemesis {} needs --client", fault.name()))),
                None => Ok(None),
            };
        };

        let mut faults = ClientFault::ALL.to_vec();
        faults.retain(|fault| is_named("all") || is_named(fault.name()));

        // The remaining names are parsed as faults of members, which do not include these.
        names.retain(|name| faults.iter().all(|fault| fault.name() != name));

        Ok(Some(Program {
            command,
            holders: self.holders,
            ttl: self.lock_ttl,
            timeout: self.client_timeout,
            faults,
        }))
    }
}
