//! `cluster`: runs a cluster of real processes on this machine.
//!
//! No process supervises the nodes. Each command learns what it needs from the cluster's directory (`dir`),
//! and locks the directory while it changes anything. [`quorate_commands::launcher`] starts the nodes.

mod args;
mod dir;
mod error;
mod local;
mod node;
mod report;
mod settings;
mod start;

use std::{io::Write, process::ExitCode, time::Duration};

use quorate_commands::{ClientCommand, Failure, GlobalArgs};
use tokio::time::{Instant, sleep};

pub use self::{args::ClusterArgs, dir::SETTINGS};
use self::{
    args::{ClusterCommand, Target},
    dir::ClusterDir,
    error::ClusterError,
    local::LocalCluster,
    node::Node,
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
    if !matches!(args.command, ClusterCommand::Stop | ClusterCommand::Clean) {
        dir.credentials = global.credentials()?;
    }
    let mut report = Report { out, form: global.output };
    match args.command {
        ClusterCommand::Start { settings, program } => {
            let cluster = start::start(dir, &settings, &program.path()?).await?;
            report.started(&cluster, &program.name()).await?;
        }
        ClusterCommand::Stop => report.dir(dir.path(), stop(dir).await?)?,
        ClusterCommand::Status => status(dir, global, report).await?,
        ClusterCommand::Kill(node) => report.node(&act(dir, node.target, Node::kill).await?, "was killed")?,
        ClusterCommand::Pause(node) => {
            report.node(&act(dir, node.target, Node::pause).await?, "is paused")?
        }
        ClusterCommand::Resume { id } => {
            report.node(&act(dir, Target::Node(id), Node::resume).await?, "has resumed")?;
        }
        ClusterCommand::Restart { node, program } => {
            let node = start::restart(dir, node.target, &program.path()?).await?;
            report.node(&node, &format!("is ready at {}", node.addrs.client))?;
        }
        ClusterCommand::Clean => report.dir(dir.path(), clean(dir).await?)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Does something to one node, and returns the node.
async fn act(
    dir: &ClusterDir,
    target: Target,
    action: impl AsyncFnOnce(&Node) -> Result<(), ClusterError>,
) -> Result<Node, ClusterError> {
    let _lock = dir.lock().await?;
    let node = LocalCluster::open(dir)?.node(target).await?;
    action(&node).await?;
    Ok(node)
}

async fn stop(dir: &ClusterDir) -> Result<Outcome, ClusterError> {
    let _lock = dir.lock().await?;
    let Some(cluster) = LocalCluster::find(dir)? else { return Ok(Outcome::NoCluster) };
    cluster.stop().await?;
    Ok(Outcome::Stopped)
}

async fn clean(dir: &ClusterDir) -> Result<Outcome, ClusterError> {
    let _lock = dir.lock().await?;
    let Some(cluster) = LocalCluster::find(dir)? else { return Ok(Outcome::NoCluster) };
    if cluster.is_running() {
        return Err(ClusterError::StillRunning(dir.path().to_owned()));
    }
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
