//! `torture`: injects faults into a cluster under load, and checks its guarantees.

mod client;
mod deployment;
mod possible;
mod verdict;

use std::{
    cell::Cell,
    collections::BTreeSet,
    env,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
    str::FromStr,
    time::Duration,
};

use clap::{Args, builder::ArgPredicate};
use quorate_commands::{
    Failure, GlobalArgs, OutputForm, exit_code, note, output, progress::Progress, signals::Signals,
};
use quorate_common::env::random;
use tokio_util::sync::CancellationToken;

use self::{client::ClientArgs, deployment::DeploymentArgs};
use super::{check::StandardArgs, duration_from, wrap};
use crate::torture::{
    self, LiveStats, Nemesis, Options, Part, Phase, Script, Store, TortureError,
    deployment::faults::UserFaults, etcd, external::ClientFault,
};

#[derive(Debug, Args)]
pub struct TortureArgs {
    /// The store to test. `other` is any store that --client reaches, and is implied by --serve.
    #[arg(long, value_enum, default_value = "quorate", value_name = "STORE")]
    #[arg(default_value_if("serve", ArgPredicate::IsPresent, "other"))]
    store: Store,
    /// The program that runs a member [default: this one, or etcd from the PATH]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Number of members to start: 1, 3 or 5, or with --serve any number up to 9 [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9), value_name = "N")]
    pub nodes: Option<u64>,
    /// Implementation of the Raft log [default: wal]
    #[arg(long, value_name = "wal|sled", value_parser = ["wal", "sled"], hide_possible_values = true)]
    log_store: Option<String>,
    /// How long to inject faults [default: 60s; with --serve, plus the time that it takes to test the leader]
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_secs(5)))]
    pub duration: Option<Duration>,
    /// Seed for the faults, the clients' operations and the members' number of threads [default: random, and printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Faults to inject [default: all; fewer with --client or --serve; none with --endpoints or --fault]
    #[arg(long, value_delimiter = ',', value_name = "KIND")]
    pub nemesis: Vec<String>,
    /// Run a fixed sequence of faults instead of random ones.
    #[arg(long, value_enum, conflicts_with = "nemesis", value_name = "SCRIPT")]
    pub script: Option<Script>,
    /// Operations that the clients run. With --serve, the default is register,cas,set, and with --script clock it is
    /// register.
    #[arg(long, default_value = "all", value_delimiter = ',', value_name = "PART")]
    #[arg(default_value_if("serve", ArgPredicate::IsPresent, "register,cas,set"))]
    #[arg(default_value_if("script", "clock", "register"))]
    pub workload: Vec<String>,
    #[command(flatten)]
    standard: StandardArgs,
    /// Target rate of operations per second.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    #[arg(value_name = "OPERATIONS")]
    pub rate: u32,
    /// Encrypt all connections, with certificates generated for the run.
    #[arg(long)]
    pub tls: bool,
    /// Enable authentication: clients log in, and a role is granted and revoked throughout.
    #[arg(long)]
    auth: bool,
    #[command(flatten)]
    deployment: Box<DeploymentArgs>,
    #[command(flatten)]
    client: Box<ClientArgs>,
    /// Output directory for history, logs and report. Must be empty or not exist.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
}

/// The default of `--duration`.
const DURATION: Duration = Duration::from_secs(60);

/// The default of `--nemesis` with `--serve`.
const SERVER_FAULTS: [&str; 7] = ["partition", "partial", "one-way", "pause", "kill", "restart", "power-cut"];

/// Parses a list of names. The name "all" selects every element of `all`, and "none" selects nothing.
fn parse_names<T: Copy + Ord + FromStr<Err = String>>(
    names: &[String],
    all: &[T],
) -> Result<Vec<T>, Failure> {
    // The set drops repeated names, and makes a seed's run independent of the order on the command line.
    let mut selected = BTreeSet::new();
    for name in names {
        match name.as_str() {
            "all" => selected.extend(all),
            "none" => {}
            name => {
                selected.insert(name.parse().map_err(Failure::usage)?);
            }
        }
    }
    Ok(selected.into_iter().collect())
}

/// Removes the password from `--user NAME:PASSWORD`, because the report shows the command line.
fn without_password(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut follows_user = false;
    let cut = |mut argument: String| {
        if follows_user || argument.starts_with("--user=") {
            argument.truncate(argument.find(':').unwrap_or(argument.len()));
        }
        follows_user = argument == "--user";
        argument
    };
    arguments.map(cut).collect()
}

/// Upper bound on the operations of a run. The history is kept in memory, and the report draws all
/// of it.
const OPERATIONS_MAX: u64 = 20_000_000;

impl TortureArgs {
    fn options(&self, global: &GlobalArgs) -> Result<Options, Failure> {
        let program = match (&self.program, self.store) {
            (Some(_), _) if global.endpoints_explicit => {
                return Err(Failure::usage(
                    "--program cannot be combined with --endpoints: no member is started",
                ));
            }
            (Some(program), _) => program.clone(),
            (None, Store::Quorate | Store::Other) => env::current_exe().map_err(Failure::usage)?,
            (None, Store::Etcd) => "etcd".into(),
        };
        let endpoints = if global.endpoints_explicit { global.endpoints.clone() } else { Vec::new() };

        let parts = self.client.parts(&self.workload)?;
        if parts.is_empty() {
            return Err(Failure::usage("--workload selects nothing"));
        }

        let standard = self.standard.standard.unwrap_or_default();
        let has_users_set = self.client.is_given() && parts.contains(&Part::Set);
        if !standard.is_strict() && !parts.contains(&Part::Append) && !has_users_set {
            return Err(Failure::usage(
                "--standard applies only to lists, and to the sets of a --client: add --workload append or set",
            ));
        }

        // The faults of clients are taken out first, so that the checks below see only those of members.
        let mut faults = self.fault_names(&endpoints, &parts);
        let client = self.client.program(&mut faults)?;
        let servers = self.deployment.servers(self.client.client_timeout);
        if servers.is_some() {
            self.check_servers(global)?;
        } else if self.store == Store::Other {
            self.check_other_store(&faults)?;
        } else if self.nodes.is_some_and(|nodes| ![1, 3, 5].contains(&nodes)) {
            return Err(Failure::usage("--nodes must be 1, 3 or 5"));
        }
        let nemeses = self.faults(&faults, &endpoints)?;

        let duration = self.duration.unwrap_or(DURATION);
        let target = duration.as_secs() * (u64::from(self.rate) + self.client.extra_rate());
        if target > OPERATIONS_MAX {
            return Err(Failure::usage(format!(
                "{target} operations exceed the maximum of {OPERATIONS_MAX}: lower --rate or --duration"
            )));
        }

        let credentials = if global.endpoints_explicit { global.credentials()? } else { None };
        if self.auth && global.endpoints_explicit {
            return Err(Failure::usage("--auth cannot be combined with --endpoints: use --user"));
        }
        if self.store == Store::Etcd && (self.auth || credentials.is_some()) {
            return Err(Failure::usage("--auth and --user do not apply to etcd"));
        }
        if client.is_some() && credentials.as_ref().is_some_and(|given| given.as_password().is_none()) {
            return Err(Failure::usage("--client cannot pass on a token: use --user"));
        }
        if self.log_store.is_some() && (self.store != Store::Quorate || global.endpoints_explicit) {
            return Err(Failure::usage(
                "--log-store applies only to members of Quorate that this command starts",
            ));
        }

        let command = without_password(env::args().skip(1)).join(" ");
        let mut options = Options {
            program,
            nodes: self.nodes.unwrap_or(3),
            endpoints,
            client_tls: global.tls(),
            with_tls: self.tls,
            duration,
            seed: self.seed.unwrap_or_else(random),
            nemeses,
            script: self.script,
            parts,
            rate: self.rate,
            out: self.out.clone(),
            command: format!("quorate {command}"),
            store: self.store,
            standard,
            with_auth: self.auth,
            log_store: self.log_store.clone(),
            credentials,
            client,
            servers,
            timing: self.deployment.timing(self.duration.is_some()),
            cleans_up: self.deployment.clean_up,
            skipped: None,
            user_faults: UserFaults::default(),
            interrupted: CancellationToken::new(),
        };
        options.user_faults = self.deployment.faults(options.starts_members(), &self.out)?;

        // etcd's limits come first, so that the run does not report a lack of rights for a fault that does not apply.
        if self.store == Store::Etcd {
            let named = [&self.nemesis[..], &self.workload[..]].concat();
            etcd::restrict(&mut options, &named).map_err(Failure::usage)?;
        }
        possible::restrict(&mut options, &self.nemesis)?;
        Ok(options)
    }

    /// Refuses what needs to start the store, or to know its API. `faults` are the chosen faults of members.
    fn check_other_store(&self, faults: &[String]) -> Result<(), Failure> {
        if !self.client.is_given() {
            return Err(Failure::usage("--store other needs --client: see docs/tutorials/jepsen-check.md"));
        }
        if let Some(fault) = faults.iter().find(|name| *name != "none") {
            return Err(Failure::usage(format!(
                "--nemesis {fault} does not apply to --store other: use --fault, client-pause or client-kill, or let --serve \
                 start the store"
            )));
        }

        match self.flag_for_known_stores().or(self.nodes.map(|_| "--nodes")) {
            Some(flag) => {
                Err(Failure::usage(format!("{flag} does not apply to --store other, which you run yourself")))
            }
            None => Ok(()),
        }
    }

    fn check_servers(&self, global: &GlobalArgs) -> Result<(), Failure> {
        if self.store != Store::Other {
            return Err(Failure::usage("--serve tests a store through your --client: leave out --store"));
        }
        match self.flag_for_known_stores().or(global.endpoints_explicit.then_some("--endpoints")) {
            Some(flag) => Err(Failure::usage(format!("{flag} cannot be combined with --serve"))),
            None => Ok(()),
        }
    }

    /// Returns a given flag that applies only to Quorate or etcd.
    fn flag_for_known_stores(&self) -> Option<&'static str> {
        let flags = [
            ("--program", self.program.is_some()),
            ("--script", self.script.is_some()),
            ("--tls", self.tls),
            ("--auth", self.auth),
            ("--clean-up", self.deployment.clean_up),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    /// Returns the names in `--nemesis`, or its default.
    fn fault_names(&self, endpoints: &[String], parts: &[Part]) -> Vec<String> {
        if self.nemesis.is_empty() && self.store == Store::Other {
            let has_holders = self.client.is_given() && parts.contains(&Part::Lock);
            let of_clients = ClientFault::ALL.map(ClientFault::name).into_iter().filter(|_| has_holders);
            let has_server_faults = self.deployment.serves() && !self.deployment.has_faults();
            let of_servers = SERVER_FAULTS.into_iter().filter(|_| has_server_faults);
            return of_clients.chain(of_servers).map(str::to_owned).collect();
        }

        if self.nemesis.is_empty() && endpoints.is_empty() && self.script.is_none() {
            return self.client.default_faults().iter().map(|name| (*name).to_owned()).collect();
        }
        self.nemesis.clone()
    }

    /// Returns the faults of members. They require a cluster that this command has started itself.
    fn faults(&self, names: &[String], endpoints: &[String]) -> Result<Vec<Nemesis>, Failure> {
        let nemeses = parse_names(names, &Nemesis::ALL)?;

        let needs_members = !nemeses.is_empty() || self.script.is_some() || self.nodes.is_some();
        if needs_members && !endpoints.is_empty() {
            let why = "--nemesis, --script and --nodes cannot be combined with --endpoints: use --fault for your own cluster";
            return Err(Failure::usage(why.to_owned()));
        }
        Ok(nemeses)
    }
}

pub(super) async fn torture(
    args: TortureArgs,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let options = args.options(global)?;
    let (seed, duration, dir) = (options.seed, options.duration, options.out.display());
    let _ = writeln!(io::stderr(), "seed {seed}, {duration:?}, output in {dir}");
    if let Some(skipped) = &options.skipped {
        note(skipped);
    }

    let progress = &Progress::new(PROGRESS_INTERVAL);
    let last_phase = Cell::new(None);
    let mut signals = Signals::all()?;
    let starts_members = options.starts_members();
    let has_revisions = options.client.is_none();

    let on_progress = move |phase, live: &LiveStats| {
        if phase == Phase::Starting && !starts_members {
            return;
        }

        let is_new = last_phase.replace(Some(phase)) != Some(phase);
        progress.print(&progress_line(phase, duration, live, has_revisions), is_new);
    };

    let mut run = torture::run(&options, &on_progress);
    let summary = tokio::select! {
        summary = &mut run => summary.map_err(torture_failed),
        signal = signals.next() => {
            options.interrupted.cancel();
            // Dropping the run kills its members. The user's cluster is put in order, unless a second signal arrives.
            tokio::select! {
                summary = run, if !starts_members => summary.map_err(torture_failed),
                _ = async { if !starts_members { signals.next().await; } } => {
                    Err(Failure::other(format!("interrupted by {signal}")))
                }
            }
        }
    };

    progress.clear();
    let summary = summary?;
    output::unless_closed(match global.output {
        OutputForm::Json => output::json(out, &summary),
        _ => wrap::print(out, |out| verdict::print(&summary, options.store, starts_members, out)),
    })?;

    Ok(match summary.verdict {
        torture::Outcome::Ok => ExitCode::SUCCESS,
        torture::Outcome::Violated => ExitCode::FAILURE,
        torture::Outcome::Unknown | torture::Outcome::Void => ExitCode::from(exit_code::INCONCLUSIVE),
    })
}

fn torture_failed(error: TortureError) -> Failure {
    let code = if matches!(error, TortureError::Invalid(_)) { exit_code::USAGE } else { exit_code::FAILED };
    Failure::new(code, error)
}

/// The minimum interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Without revisions in the answers, no violation can be seen before the check.
fn progress_line(phase: Phase, duration: Duration, live: &LiveStats, has_revisions: bool) -> String {
    let doing = match phase {
        Phase::Starting => return "starting the members".to_owned(),
        Phase::Faults => &clock(live, duration),
        Phase::Healing => "healing",
        Phase::Converging => "converging",
        Phase::Checking => "checking",
    };

    let leader = match live.leader {
        Some((leader @ 1.., term)) => format!(" · member {leader} leads in term {term}"),
        Some(_) => " · no leader".to_owned(),
        None => String::new(),
    };

    let LiveStats { ok, failed, unknown, stale, faults, landed, .. } = live;
    let violations = if has_revisions { format!(" · {stale} violations so far") } else { String::new() };
    format!(
        "{doing}{violations} · {ok} done, {failed} failed, {unknown} unknown · \
         {landed} of {faults} faults landed{leader}"
    )
}

/// Says how much of the `duration` has passed. The last fault may end a little after it.
fn clock(live: &LiveStats, duration: Duration) -> String {
    let passed = live.elapsed.saturating_sub(live.overtime).min(duration);
    let clock = format!("{:3}/{}s", passed.as_secs(), duration.as_secs());
    match live.overtime.as_secs() {
        0 => clock,
        overtime => format!("{clock}, plus {overtime}s to test the leader"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_never_exceeds_its_total() {
        let clock = |elapsed_s, overtime_s| {
            let (elapsed, overtime) = (Duration::from_secs(elapsed_s), Duration::from_secs(overtime_s));
            clock(&LiveStats { elapsed, overtime, ..LiveStats::default() }, DURATION)
        };
        assert_eq!(clock(63, 0), " 60/60s");
        assert_eq!(clock(97, 70), " 27/60s, plus 70s to test the leader");
    }
}
