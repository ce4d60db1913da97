//! `torture`: injects faults into a cluster under load, and checks its guarantees.

mod client;
mod deployment;
mod possible;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    env,
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
    str::FromStr,
    time::{Duration, Instant},
};

use clap::Args;
use quorate_client::env::random;
use quorate_commands::{Failure, GlobalArgs, OutputForm, note, output, progress::Progress, signals::Signals};
use quorate_types::Level;

use self::{client::ClientArgs, deployment::DeploymentArgs};
use super::{chances, duration_from, wrap};
use crate::torture::{
    self, Conclusion, Drill, LiveStats, Nemesis, Options, Phase, Script, Special, Store, Subject, Summary,
    TortureError, etcd, external::LockCounts,
};

#[derive(Debug, Args)]
pub struct TortureArgs {
    /// The store to test.
    #[arg(long, value_enum, default_value = "quorate", value_name = "STORE")]
    store: Store,
    /// The program that runs a member [default: this one, or etcd from the PATH]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Number of members to start: 1, 3 or 5 [default: 3]
    #[arg(long, value_parser = parse_nodes, value_name = "N")]
    pub nodes: Option<u64>,
    /// How long to inject faults.
    #[arg(long, default_value = "60s", value_name = "TIME")]
    #[arg(value_parser = duration_from(Duration::from_secs(5)))]
    pub duration: Duration,
    /// Seed for the faults and the clients' operations [default: random, and printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Faults to inject [default: all; fewer with --client; none with --endpoints]
    #[arg(long, value_delimiter = ',', value_name = "KIND")]
    pub nemesis: Vec<String>,
    /// Run a fixed sequence of faults instead of random ones.
    #[arg(long, value_enum, conflicts_with = "nemesis", value_name = "SCRIPT")]
    pub script: Option<Script>,
    /// Operations that the clients run.
    #[arg(long, default_value = "all", value_delimiter = ',', value_name = "PART")]
    pub workload: Vec<String>,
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

fn parse_nodes(text: &str) -> Result<u64, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("must be 1, 3 or 5".to_owned()),
    }
}

/// Parses a list of names. The name "all" selects every element of `all`, and "none" selects nothing.
fn parse_names<T: Copy + Ord + FromStr<Err = String>>(
    names: &[String],
    all: &[T],
) -> Result<Vec<T>, Failure> {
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

type Faults = (Vec<Nemesis>, Vec<Special>, Vec<Drill>);

impl TortureArgs {
    fn options(&self, global: &GlobalArgs) -> Result<(Options, Subject), Failure> {
        let program = match (&self.program, self.store) {
            (Some(_), _) if global.endpoints_explicit => {
                return Err(Failure::usage(
                    "--program cannot be combined with --endpoints: no member is started",
                ));
            }
            (Some(program), _) => program.clone(),
            (None, Store::Quorate) => env::current_exe().map_err(Failure::usage)?,
            (None, Store::Etcd) => "etcd".into(),
        };
        let endpoints = if global.endpoints_explicit { global.endpoints.clone() } else { Vec::new() };
        let parts = self.client.parts(&self.workload)?;
        if parts.is_empty() {
            return Err(Failure::usage("--workload selects nothing"));
        }
        let mut faults = self.fault_names(&endpoints);
        let client = self.client.program(&mut faults)?;
        let (nemeses, specials, drills) = self.faults(&faults, &endpoints)?;
        let target = self.duration.as_secs() * (u64::from(self.rate) + self.client.extra_rate());
        if target > OPERATIONS_MAX {
            return Err(Failure::usage(format!(
                "{target} operations exceed the maximum of {OPERATIONS_MAX}: lower --rate or --duration"
            )));
        }
        let command = without_password(env::args().skip(1)).join(" ");
        let mut options = Options {
            program,
            nodes: self.nodes.unwrap_or(3),
            endpoints,
            client_tls: global.tls(),
            with_tls: self.tls,
            duration: self.duration,
            seed: self.seed.unwrap_or_else(random),
            nemeses,
            script: self.script,
            parts,
            rate: self.rate,
            out: self.out.clone(),
            command: format!("quorate {command}"),
        };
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
        let mut subject = Subject {
            store: self.store,
            drills,
            specials,
            with_auth: self.auth,
            credentials,
            client,
            user_faults: self.deployment.faults(global.endpoints_explicit, &self.out)?,
            cleans_up: self.deployment.clean_up,
            ..Subject::default()
        };
        if self.store == Store::Etcd {
            let named = [&self.nemesis[..], &self.workload[..]].concat();
            etcd::restrict(&mut options, &mut subject, &named).map_err(Failure::usage)?;
        }
        possible::restrict(&mut options, &mut subject, &self.nemesis)?;
        Ok((options, subject))
    }

    /// Returns the names in `--nemesis`, or its default.
    fn fault_names(&self, endpoints: &[String]) -> Vec<String> {
        if self.nemesis.is_empty() && endpoints.is_empty() && self.script.is_none() {
            return self.client.default_faults().iter().map(|name| (*name).to_owned()).collect();
        }
        self.nemesis.clone()
    }

    /// Returns the faults of members. They require a cluster that this command has started itself.
    fn faults(&self, names: &[String], endpoints: &[String]) -> Result<Faults, Failure> {
        let own = endpoints.is_empty();
        let is_chosen = |wanted: &str| names.iter().any(|name| name == "all" || name == wanted);
        let drills: Vec<Drill> = Drill::ALL.iter().copied().filter(|drill| is_chosen(drill.name())).collect();
        let specials: Vec<_> = Special::ALL.into_iter().filter(|special| is_chosen(special.name())).collect();
        let others = names.iter().filter(|name| drills.iter().all(|drill| drill.name() != *name));
        let others = others.filter(|name| specials.iter().all(|special| special.name() != *name));
        let nemeses = parse_names(&others.cloned().collect::<Vec<_>>(), &Nemesis::ALL)?;
        let has_faults = !nemeses.is_empty() || !specials.is_empty() || !drills.is_empty();
        if !own && (has_faults || self.script.is_some() || self.nodes.is_some()) {
            let why = "--nemesis, --script and --nodes cannot be combined with --endpoints: use --fault for your own cluster";
            return Err(Failure::usage(why.to_owned()));
        }
        Ok((nemeses, specials, drills))
    }
}

pub(super) async fn torture(
    args: TortureArgs,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let (options, subject) = args.options(global)?;
    let (seed, duration, dir) = (options.seed, options.duration, options.out.display());
    let _ = writeln!(io::stderr(), "seed {seed}, {duration:?}, output in {dir}");
    subject.skipped.iter().for_each(note);
    let progress = &Progress::new(PROGRESS_INTERVAL);
    let (started, last_phase) = (Instant::now(), Cell::new(None));
    let mut signals = Signals::all()?;
    let starts_members = options.endpoints.is_empty();
    let has_revisions = subject.client.is_none();
    let on_progress = move |phase, live: &LiveStats| {
        if phase == Phase::Starting && !starts_members {
            return;
        }
        let elapsed = format!("{:3.0}/{:.0}s", started.elapsed().as_secs_f64(), duration.as_secs_f64());
        let is_new = last_phase.replace(Some(phase)) != Some(phase);
        progress.print(&progress_line(phase, &elapsed, live, has_revisions), is_new);
    };
    let mut run = torture::run_boxed(&options, &subject, &on_progress);
    let conclusion = tokio::select! {
        conclusion = &mut run => conclusion.map_err(torture_failed),
        signal = signals.next() => {
            subject.interrupted.cancel();
            // Dropping the run kills its members. The user's cluster is put in order, unless a second signal arrives.
            tokio::select! {
                conclusion = run, if !starts_members => conclusion.map_err(torture_failed),
                _ = async { if !starts_members { signals.next().await; } } => {
                    Err(Failure::new(3, format!("interrupted by {signal}")))
                }
            }
        }
    };
    progress.clear();
    let conclusion = conclusion?;
    output::unless_closed(match global.output {
        OutputForm::Json => output::json(out, &conclusion),
        _ => wrap::print(out, |out| print(&conclusion, subject.store, starts_members, out)),
    })?;
    Ok(match conclusion.summary.verdict {
        torture::Outcome::Ok => ExitCode::SUCCESS,
        torture::Outcome::Violated => ExitCode::FAILURE,
        torture::Outcome::Unknown | torture::Outcome::Void => ExitCode::from(2),
    })
}

fn torture_failed(error: TortureError) -> Failure {
    let code = if matches!(error, TortureError::Invalid(_)) { 2 } else { 3 };
    Failure::new(code, error)
}

/// The minimum interval between progress lines when standard error is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Without revisions in the answers, no violation can be seen before the check.
fn progress_line(phase: Phase, elapsed: &str, live: &LiveStats, has_revisions: bool) -> String {
    let doing = match phase {
        Phase::Starting => return "starting the members".to_owned(),
        Phase::Faults => elapsed,
        Phase::Healing => "healing",
        Phase::Converging => "converging",
        Phase::Checking => "checking",
    };
    let leader = match live.leader {
        Some((leader @ 1.., term)) => format!("n{leader} is the leader in term {term}"),
        _ => "no leader".to_owned(),
    };
    let LiveStats { ok, failed, unknown, stale, faults, landed, .. } = live;
    let violations = if has_revisions { format!(" · {stale} violations so far") } else { String::new() };
    format!(
        "{doing}{violations} · {ok} done, {failed} failed, {unknown} unknown · \
         {landed} of {faults} faults landed · {leader}"
    )
}

fn describe_disturbed(counts: &BTreeMap<&str, u64>) -> String {
    let kinds: Vec<_> = counts.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    match counts.values().sum::<u64>() {
        0 => "no fault disturbed a request on keys".to_owned(),
        sum => format!("faults disturbed {sum} requests on keys: {}", kinds.join(", ")),
    }
}

fn print(conclusion: &Conclusion, store: Store, has_logs: bool, out: &mut dyn Write) -> io::Result<()> {
    let Conclusion { summary, locks, not_checked, chances, disturbed } = conclusion;
    let verdict = match summary.verdict {
        torture::Outcome::Ok if not_checked.is_empty() => "every guarantee held",
        torture::Outcome::Ok => "no violation, but not everything was checked",
        torture::Outcome::Violated => "VIOLATED",
        torture::Outcome::Unknown => "unknown: the checks could not be completed",
        torture::Outcome::Void => "void: too little traffic or too few faults to judge",
    };
    writeln!(out, "{verdict} (seed {})", summary.seed)?;
    for reason in &summary.reasons {
        writeln!(out, "  {reason}")?;
    }
    if matches!(summary.verdict, torture::Outcome::Void) {
        writeln!(out, "  if this machine is busy or slow, stop other work, or pass a longer --duration")?;
    }
    for what in not_checked {
        writeln!(out, "  not checked: {what}")?;
    }
    let Summary { operations, unknown, faults, faults_landed, violations, .. } = summary;
    writeln!(out, "{operations} operations, {unknown} of unknown outcome, {violations} violations")?;
    let kinds = summary.faults_by_kind.iter();
    let kinds = kinds.map(|(kind, (injected, landed))| match landed == injected {
        true => format!("{kind} {landed}"),
        false => format!("{kind} {landed} of {injected}"),
    });
    let kinds = kinds.collect::<Vec<_>>().join(", ");
    match faults {
        0 => writeln!(out, "no faults were injected")?,
        _ => writeln!(out, "{faults_landed} of {faults} faults landed: {kinds}")?,
    }
    if *faults > 0 {
        writeln!(out, "{}", describe_disturbed(disturbed))?;
    }
    chances::print(chances, out)?;
    let rows = summary.levels.iter().map(|(level, counts)| {
        let torture::LevelCounts { ok, failed, stale, violations, excused } = counts;
        let counts = [ok, failed, stale, violations, excused].map(|count| count.to_string());
        [vec![(*level).to_owned()], counts.to_vec()].concat()
    });
    let head = ["LEVEL", "OK", "FAILED", "STALE", "VIOLATIONS", "EXCUSED"];
    if !summary.levels.is_empty() {
        writeln!(out, "\n{}", output::table(&head, rows))?;
    }
    if let Some(LockCounts { holders, acquired, lost_by_healthy_holders, lost_by_paused_holders }) = locks {
        writeln!(
            out,
            "locks: {holders} holders at a time, {acquired} acquired, {lost_by_healthy_holders} lost by healthy \
             holders, {lost_by_paused_holders} lost by paused holders"
        )?;
    }
    if let Some(reads) = summary.levels.get(Level::Eventual.name()).filter(|_| store == Store::Etcd) {
        let torture::LevelCounts { ok, stale, .. } = reads;
        writeln!(out, "{stale} of {ok} serializable reads (`eventual`) were stale, which etcd allows")?;
    }
    for assumption in &summary.assumptions {
        writeln!(out, "violations excused while this assumption did not hold: {assumption}")?;
    }
    if let (Some(without), Some(with)) = (summary.lost_without_fencing, summary.lost_with_fencing) {
        writeln!(out, "updates lost under a lock: {without} without fencing, {with} with fencing")?;
    }
    if let Some(impact) = &summary.hostile {
        let torture::HostileImpact { quiet_p99_ms, hostile_p99_ms, peak_mib } = impact;
        writeln!(
            out,
            "p99 of reads and writes: {quiet_p99_ms:.1} ms, with hostile clients {hostile_p99_ms:.1} ms; \
             a member used at most {peak_mib} MiB"
        )?;
    }
    let dir = summary.out.display();
    let logs = if has_logs { format!(" · logs: {dir}/node-*/log") } else { String::new() };
    writeln!(out, "report: {dir}/report.html · history: {dir}/history.jsonl{logs}")
}
