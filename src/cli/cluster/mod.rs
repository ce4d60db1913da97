//! `cluster`: runs a cluster of real processes on this machine.
//!
//! No process supervises the nodes. Each command learns what it needs from the cluster's directory (`dir`),
//! and locks the directory while it changes anything. [`quorate_commands::launcher`] starts the nodes.
//! They reach each other through the `relay`, which can cut their links. The `sweeper` cleans up after `run`.

mod args;
mod daemon;
mod dir;
mod error;
mod groups;
mod local;
mod node;
mod partition;
mod relay;
mod report;
mod run;
mod settings;
mod start;
mod sweeper;

use std::{io::Write, process::ExitCode, time::Duration};

use quorate_commands::{ClientCommand, Failure, GlobalArgs};
use tokio::time::{Instant, sleep};

pub use self::{args::ClusterArgs, dir::SETTINGS};
use self::{
    args::{ClusterCommand, Target},
    daemon::Daemon,
    dir::ClusterDir,
    error::ClusterError,
    local::LocalCluster,
    node::LocalNode,
    report::{Outcome, Report},
};

/// How often a wait checks its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long `status` waits for a node, which may be paused.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(
    args: ClusterArgs,
    global: GlobalArgs,
    out: &mut dyn Write,
) -> Result<ExitCode, Failure> {
    let dir = &mut ClusterDir::new(&args.dir)?;
    if args.command.logs_in() {
        dir.credentials = global.credentials()?;
    }
    if args.command.expects_cluster() && !args.dir_source.is_command_line && !dir.path().exists() {
        for other in daemon::running_clusters().iter().filter(|other| *other != dir.path()) {
            report::warn(format!(
                "a cluster is running elsewhere: to use it, add --dir {}",
                report::quoted(other)
            ));
        }
    }

    let mut report = Report { out, form: global.output, dir };
    match args.command {
        ClusterCommand::Start { settings, program } => {
            let started = start::start(dir, &settings, &program).await;
            if let Ok(Some(cluster)) = LocalCluster::find(dir) {
                report::warn_of_faults(&cluster);
            }
            report.started(&started?, &program.name()).await?;
        }
        ClusterCommand::Run(command) => {
            return Ok(run::run(command, args.dir_source.is_command_line.then_some(dir)).await?);
        }
        ClusterCommand::Stop => report.outcome(stop(dir).await?)?,
        ClusterCommand::Status => status(dir, global, report).await?,
        ClusterCommand::Kill(node) => {
            report.node(&act(dir, node.target, Daemon::kill).await?, "was killed")?
        }
        ClusterCommand::Pause(node) => {
            report.node(&act(dir, node.target, Daemon::pause).await?, "is paused")?
        }
        ClusterCommand::Resume { id } => {
            report.node(&act(dir, Target::Node(id), Daemon::resume).await?, "has resumed")?;
        }
        ClusterCommand::Isolate { targets } => {
            let nodes = partition::isolate(dir, &targets).await?;
            report.isolated(&LocalCluster::open(dir)?, &nodes).await?;
        }
        ClusterCommand::Heal => report.outcome(partition::heal(dir).await.map(|()| Outcome::Healed)?)?,
        ClusterCommand::Restart { node, program } => {
            let (node, is_ready) = start::restart(dir, node.target, &program).await?;
            let state = if is_ready { "is ready" } else { "waits for a majority" };
            report.node(&node, &format!("{state} at {}", node.addrs.client))?;
        }
        ClusterCommand::Clean => report.outcome(clean(dir).await?)?,
        ClusterCommand::Relay => dir.relay().serve(&LocalCluster::open(dir)?).await?,
        ClusterCommand::Sweep { run } => sweeper::sweep(dir, run).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Performs an action on one node, and returns the node.
async fn act(
    dir: &ClusterDir,
    target: Target,
    action: impl AsyncFnOnce(&Daemon) -> Result<(), ClusterError>,
) -> Result<LocalNode, ClusterError> {
    let _lock = dir.lock().await?;
    let node = LocalCluster::open(dir)?.node(target).await?;
    action(&node.daemon).await?;
    Ok(node)
}

async fn stop(dir: &ClusterDir) -> Result<Outcome, ClusterError> {
    let _lock = dir.lock().await?;
    let Some(cluster) = LocalCluster::find_even_if_deleted(dir)? else { return Ok(Outcome::NoCluster) };
    cluster.stop().await?;
    Ok(Outcome::Stopped)
}

async fn clean(dir: &ClusterDir) -> Result<Outcome, ClusterError> {
    let _lock = dir.lock().await?;
    let Some(cluster) = LocalCluster::find_even_if_deleted(dir)? else { return Ok(Outcome::NoCluster) };
    if cluster.is_running() {
        return Err(ClusterError::StillRunning(dir.path().to_owned()));
    }
    dir.relay().daemon.stop().await?;
    Ok(if dir.delete(cluster.settings)? { Outcome::Deleted } else { Outcome::Emptied })
}

/// Shows the processes, and then what `quorate status` shows.
async fn status(dir: &ClusterDir, mut global: GlobalArgs, mut report: Report<'_>) -> Result<(), Failure> {
    let cluster = LocalCluster::open(dir)?;
    report.status(&cluster).await?;
    if report.is_json() || !cluster.is_running() {
        return Ok(());
    }
    writeln!(report.out)?;
    report.out.flush()?;
    let tls = cluster.client_tls().map(|files| [files.ca, files.cert, files.key].map(Some));
    [global.tls_ca, global.tls_cert, global.tls_key] = tls.unwrap_or_default();
    global.endpoints = cluster.settings.endpoints();
    global.timeout = STATUS_TIMEOUT;
    // Nodes that do not answer are no failure here. The table says why they did not.
    let _ = ClientCommand::Status { stages: false }.run(global, report.out).await;
    Ok(())
}

/// Polls `check` until it returns a value. Returns `None` after `timeout`.
async fn until<T>(timeout: Duration, check: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let value = check();
        if value.is_some() || Instant::now() >= deadline {
            return value;
        }
        sleep(POLL_INTERVAL).await;
    }
}
