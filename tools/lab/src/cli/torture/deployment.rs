//! The options for a test of the user's own cluster.

use std::{path::Path, time::Duration};

use clap::Args;
use quorate_commands::Failure;

use crate::{
    cli::duration_from,
    torture::deployment::faults::{UserFault, UserFaults},
};

#[derive(Debug, Args)]
pub struct DeploymentArgs {
    /// With --endpoints or --store other: shell commands that start and end a fault. KIND is a label such as
    /// partition, kill, pause or slow. Several faults take turns.
    #[arg(long, num_args = 3, value_names = ["KIND", "START", "END"])]
    fault: Vec<String>,
    /// How long each --fault lasts, and the pause after it.
    #[arg(long, default_value = "5s", requires = "fault", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_millis(100)))]
    fault_time: Duration,
    /// Delete the run's keys at its end.
    #[arg(long)]
    pub clean_up: bool,
}

impl DeploymentArgs {
    pub fn faults(&self, starts_members: bool, out: &Path) -> Result<UserFaults, Failure> {
        if starts_members && !self.fault.is_empty() {
            return Err(Failure::usage(
                "--fault needs --endpoints or --store other: use --nemesis for a cluster that this command starts",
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
            faults.push(UserFault {
                kind: serde_json::from_value(kind.into()).map_err(unknown)?,
                start,
                end,
            });
        }
        Ok(UserFaults { faults, time: self.fault_time, log: out.join("faults.log") })
    }
}
