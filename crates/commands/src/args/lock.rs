//! The arguments of `lock` and `elect`, and of the helper processes that they start.

use std::{ffi::OsString, fmt::Display, num::NonZeroU32, time::Duration};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};

use super::parsers::positive_duration;
use crate::{
    note,
    signals::{self, GRACE, Wanted},
};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct LockArgs {
    /// `inspect`; without a subcommand, the lock is acquired.
    #[command(subcommand)]
    pub command: Option<LockCommand>,
    /// Lock name. If it clashes with a subcommand, put an option before it: `lock --ttl 10s
    /// inspect`.
    #[arg(value_name = "NAME", required = true)]
    pub name: Option<OsString>,
    /// Take a shared lock: any number of shared holders may hold it at once.
    #[arg(long, conflicts_with = "permits")]
    pub shared: bool,
    /// Allow up to N holders at once.
    #[arg(long, value_name = "N")]
    pub permits: Option<u32>,
    /// Value stored with the lock and shown by `locks`. The default is this host's name.
    #[arg(long, value_name = "VALUE")]
    pub value: Option<OsString>,
    /// Run COMMAND only if it has not yet succeeded in this period, on any host. A day (1d) begins at midnight, by
    /// this host's clock.
    /// 1month and 1year follow the calendar. Periods of up to 1h follow UTC.
    #[arg(long, value_parser = positive_duration, value_name = "PERIOD")]
    #[arg(conflicts_with_all = ["shared", "permits"])]
    pub once_per: Option<Duration>,
    /// Name of the job, which tells it apart from other jobs with the same lock and period. Also needed if
    /// COMMAND or its arguments differ between hosts or runs.
    #[arg(long, requires = "once_per", value_name = "NAME")]
    pub job: Option<String>,
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Subcommands of `lock`.
#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Show the holders and waiters of a lock, and its last run. Exit code 1 if nobody holds it.
    Inspect {
        /// Name of the lock.
        #[arg(value_name = "NAME")]
        name: OsString,
    },
}

/// Options for holding a lock or leading an election.
#[derive(Debug, Args)]
pub struct HoldArgs {
    /// How long the lock outlives a dead holder.
    #[arg(long, value_parser = super::parsers::duration, default_value = "10s", value_name = "TIME")]
    pub ttl: Duration,
    /// How long to wait for the lock, and for a cluster that is down. 0s tries once, for up to --timeout
    /// [default: see below]
    #[arg(long, value_parser = super::parsers::duration, value_name = "TIME")]
    pub wait: Option<Duration>,
    /// Exit code if another client still holds the lock after --wait [default: 1]
    #[arg(long, requires = "wait", value_name = "N")]
    pub busy_exit_code: Option<u8>,
    /// How long the processes that COMMAND leaves running may take to exit. A process that reads a pipe
    /// gets more time while it is busy.
    #[arg(long, value_parser = super::parsers::duration, default_value = "10s", value_name = "TIME")]
    pub grace: Duration,
    /// Apply --grace to daemons too, so that no process of COMMAND outlives the lock.
    #[arg(long, requires = "command")]
    pub no_daemons: bool,
    /// Time between SIGTERM and SIGKILL when COMMAND is interrupted [default: 10s, or --grace if that is longer]
    #[arg(long, value_parser = super::parsers::duration, value_name = "TIME")]
    pub kill_after: Option<Duration>,
    /// Pass these signals on to COMMAND, and keep the lock: HUP, QUIT, USR1, USR2 or WINCH.
    #[arg(long, value_parser = signals::forwardable, value_delimiter = ',', value_name = "SIGNAL,…")]
    pub forward_signal: Vec<Wanted>,
    /// Suppress progress messages, such as those about waiting or skipping. Errors, warnings and the output of COMMAND
    /// are still printed.
    #[arg(long)]
    pub quiet: bool,
    /// Command to run while holding the lock. Without one, print the key and token, and hold the
    /// lock until interrupted.
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
    #[command(flatten)]
    pub health: HealthArgs,
}

impl HoldArgs {
    /// Prints a note that --quiet leaves out.
    pub(crate) fn remark(&self, message: impl Display) {
        if !self.quiet {
            note(message);
        }
    }

    /// The time between SIGTERM and SIGKILL while the lock can be renewed.
    pub fn time_to_exit(&self) -> Duration {
        self.kill_after.unwrap_or(self.grace.max(GRACE))
    }
}

/// Options that tie a lock to the health of a service.
#[derive(Debug, Args)]
#[command(next_help_heading = "Health check")]
pub struct HealthArgs {
    /// Shell command that exits with 0 while the service is healthy. An unhealthy service gives up the lock.
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), value_name = "CHECK")]
    pub health: Option<String>,
    /// Pause between two checks.
    #[arg(long, requires = "health", value_parser = positive_duration, default_value = "2s", value_name = "TIME")]
    pub health_interval: Duration,
    /// Time after which a check is killed and counts as failed.
    #[arg(long, requires = "health", value_parser = positive_duration, default_value = "5s", value_name = "TIME")]
    pub health_timeout: Duration,
    /// Number of failed checks in a row that make the service unhealthy.
    #[arg(long, requires = "health", default_value = "3", value_name = "N")]
    pub health_failures: NonZeroU32,
    /// How long COMMAND may take to pass its first check. Failures do not count until then.
    #[arg(long, requires_all = ["health", "command"], conflicts_with = "health_external")]
    #[arg(value_parser = super::parsers::duration, default_value = "30s", value_name = "TIME")]
    pub health_start: Duration,
    /// The check tests a service other than COMMAND, so it must pass before the lock is taken. Implied
    /// without a COMMAND.
    #[arg(long, requires = "health")]
    pub health_external: bool,
}

#[derive(Debug, Args)]
pub struct ElectArgs {
    /// Name of the election.
    #[arg(value_name = "NAME")]
    pub name: OsString,
    /// Value that observers see while this candidate is the leader, such as its address.
    #[arg(value_name = "VALUE")]
    pub value: OsString,
    /// Respond to HTTP requests at this address with 200 while this candidate leads, and with 503 otherwise.
    /// Campaign again after losing leadership.
    #[arg(long, value_name = "HOST:PORT")]
    pub http: Option<String>,
    #[command(flatten)]
    pub hold: HoldArgs,
}

/// Arguments of `run-locked`, which starts the command given to `lock` or `elect`.
#[derive(Debug, Args)]
pub struct RunLockedArgs {
    /// File descriptor from which a byte is read before the command starts.
    #[arg(long, value_name = "FD")]
    pub start: i32,
    /// Command to run.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// Arguments that `lock` and `elect` pass to their command's watchdog.
#[derive(Debug, Args)]
pub struct GuardLockedArgs {
    /// File descriptor from which the lock's deadlines are read.
    #[arg(long, value_name = "FD")]
    pub lifeline: i32,
    /// File descriptor that decides whether the holder or the watchdog sends SIGTERM to the command's group.
    #[arg(long, value_name = "FD")]
    pub group_claim: i32,
    /// File descriptor that decides the same for the processes outside that group.
    #[arg(long, value_name = "FD")]
    pub outside_claim: i32,
    /// Time to live of the lock.
    #[arg(long, value_parser = super::parsers::duration, value_name = "TIME")]
    pub ttl: Duration,
    /// Longest time between SIGTERM and SIGKILL.
    #[arg(long, value_parser = super::parsers::duration, default_value = "10s", value_name = "TIME")]
    pub kill_after: Duration,
    /// Process group of the command.
    #[arg(long, value_name = "PID")]
    pub group: i32,
    /// Environment variable that identifies the command's descendants.
    #[arg(long, value_name = "NAME")]
    pub marker: String,
}

/// Arguments of `run-health-check`, which runs one check for `lock` or `elect`.
#[derive(Debug, Args)]
pub struct RunHealthCheckArgs {
    /// Shell command to run.
    #[arg(last = true, required = true, value_name = "CHECK")]
    pub check: String,
}
