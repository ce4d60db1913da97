//! The options for a test of the user's own cluster or servers.

use std::{path::Path, time::Duration};

use clap::{ArgGroup, Args};
use quorate_commands::Failure;

use crate::{
    cli::duration_from,
    torture::{
        Timing,
        cluster::ServerCommand,
        deployment::faults::{UserFault, UserFaults},
    },
};

/// The default of `--fault-time`.
const FAULT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("own_faults").multiple(true))]
pub struct DeploymentArgs {
    /// Test any store: a shell command that runs one server. Each of --nodes copies gets a test host of its own.
    #[arg(long, value_name = "COMMAND", group = "own_faults", requires_all = ["port", "client"])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    serve: Option<String>,
    /// With --serve: the TCP port on which a server accepts clients.
    #[arg(long, requires = "serve", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// With --endpoints, --serve or --store other: shell commands that start and end a fault. KIND is a label such as
    /// partition, kill, pause or slow. Several faults take turns.
    #[arg(long, group = "own_faults", num_args = 3, value_names = ["KIND", "START", "END"])]
    fault: Vec<String>,
    /// How long each --fault lasts, and the pause after it. With --serve: how long a partition, a pause or a kill lasts
    /// [default: 5s; with --serve, partitions of up to 30s follow until the store fails over]
    #[arg(long, requires = "own_faults", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_millis(100)))]
    fault_time: Option<Duration>,
    /// With --serve: inject the other faults during those of the network, such as a kill during a partition.
    #[arg(long, requires = "serve")]
    overlap: bool,
    /// Delete the run's keys at its end.
    #[arg(long)]
    pub clean_up: bool,
}

impl DeploymentArgs {
    pub fn serves(&self) -> bool {
        self.serve.is_some()
    }

    pub fn has_faults(&self) -> bool {
        !self.fault.is_empty()
    }

    /// `timeout` is that of the clients.
    pub fn servers(&self, timeout: Duration) -> Option<ServerCommand> {
        Some(ServerCommand { line: self.serve.clone()?, port: self.port?, timeout })
    }

    pub fn timing(&self, has_duration: bool) -> Timing {
        let seeks_failover = self.serves() && self.fault_time.is_none();
        Timing {
            fault_time: self.fault_time.unwrap_or(FAULT_TIME),
            seeks_failover,
            may_overrun: seeks_failover && !has_duration,
            overlaps: self.overlap,
        }
    }

    pub fn faults(&self, starts_members: bool, out: &Path) -> Result<UserFaults, Failure> {
        if starts_members && self.has_faults() && !self.serves() {
            return Err(Failure::usage(
                "--fault needs --endpoints, --serve or --store other: use --nemesis for members of Quorate or etcd",
            ));
        }

        let mut faults = Vec::new();
        for [kind, start, end] in self.fault.as_chunks().0.iter().cloned() {
            if start.trim().is_empty() || end.trim().is_empty() {
                return Err(Failure::usage(
                    "--fault has an empty command: write `true` if there is nothing to do",
                ));
            }

            let unknown =
                |why: serde_json::Error| Failure::usage(format!("--fault: {why}").replace("variant", "kind"));
            let kind = serde_json::from_value(kind.into()).map_err(unknown)?;
            faults.push(UserFault { kind, start, end });
        }

        Ok(UserFaults { faults, time: self.fault_time.unwrap_or(FAULT_TIME), log: out.join("faults.log") })
    }
}
