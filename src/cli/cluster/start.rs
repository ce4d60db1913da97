//! `start` and `restart`.

use std::time::{Duration, Instant};

use futures::TryFutureExt;
use quorate_commands::{
    launcher::{self, Certificates, LaunchError, Process},
    signals::Signals,
};

use super::{
    args::{ProgramArgs, SettingsArgs, Target},
    dir::ClusterDir,
    error::ClusterError,
    local::LocalCluster,
    node::LocalNode,
    report,
    settings::Settings,
};

/// How long a node has to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How many lines of its log are shown if a node does not become ready.
const LOG_LINES: usize = 15;

/// Starts the nodes that are not running. After a failure or a signal, none of those is left running.
pub(super) async fn start(
    dir: &ClusterDir,
    given: &SettingsArgs,
    program: &ProgramArgs,
) -> Result<LocalCluster, ClusterError> {
    if !dir.path().exists() {
        // A start that is refused should not leave a directory behind.
        plan(dir, given, program).await?;
        dir.create()?;
    }
    let _lock = dir.lock().await?.ok_or_else(|| ClusterError::NoCluster(dir.path().to_owned()))?;
    let cluster = plan(dir, given, program).await?;
    dir.save(cluster.settings)?;
    dir.hide_from_git()?;
    if cluster.settings.tls {
        Certificates::create(&program.path()?, dir.certs())
            .map_err(ClusterError::io("cannot generate certificates"))?;
    }
    let mut signals = Signals::all().map_err(ClusterError::io("cannot receive signals"))?;

    let was_running = cluster.is_running();
    let nodes = cluster.stopped_nodes();
    let started = async { wait_ready(&cluster, &launch(&cluster, &nodes, program).await?).await };
    let started = tokio::select! {
        started = started => started,
        signal = signals.next() => Err(ClusterError::Interrupted(signal)),
    };

    if started.is_err() && was_running {
        for node in &nodes {
            node.daemon.stop().await.unwrap_or_else(report::warn);
        }
    } else if started.is_err() {
        cluster.stop().await.unwrap_or_else(report::warn);
    }
    started.map(|()| cluster)
}

/// Returns the cluster that `start` would run, unless something is in its way.
async fn plan(
    dir: &ClusterDir,
    given: &SettingsArgs,
    program: &ProgramArgs,
) -> Result<LocalCluster, ClusterError> {
    let existing = LocalCluster::find(dir)?;
    let found = existing.as_ref().map(|cluster| cluster.settings);
    let wanted = found.unwrap_or_default().with(given);

    // A running cluster can only get its stopped nodes back, with the settings that it has.
    let has_stopped_nodes = existing.is_some_and(|cluster| !cluster.stopped_nodes().is_empty());
    if dir.any_cluster().is_running() && !(has_stopped_nodes && found == Some(wanted)) {
        return Err(ClusterError::AlreadyRunning(dir.path().to_owned()));
    }
    if let Some(found) = found.filter(|found| Settings { round_trip: wanted.round_trip, ..*found } != wanted)
    {
        return Err(ClusterError::OtherCluster { dir: dir.path().to_owned(), found, wanted });
    }
    if program.direct && !wanted.round_trip.is_zero() {
        return Err(ClusterError::DelayWithoutRelay);
    }
    let cluster = LocalCluster { dir: dir.clone(), settings: wanted };
    for node in cluster.stopped_nodes() {
        node.check_ports().await?;
    }
    Ok(cluster)
}

/// Restarts a node, and returns whether it is ready.
pub(super) async fn restart(
    dir: &ClusterDir,
    target: Target,
    program: &ProgramArgs,
) -> Result<(LocalNode, bool), ClusterError> {
    let lock = dir.lock().await?;
    let cluster = LocalCluster::open(dir)?;
    let node = cluster.node(target).await?;
    node.daemon.stop().await?;
    node.check_ports().await?;
    let starting = launch(&cluster, [&node], program).await?;
    // The node may need a quorum that only another `restart` can bring back.
    drop(lock);
    wait_ready(&cluster, &starting).await?;

    let is_ready = cluster.reaches_quorum(&node);
    Ok((node, is_ready))
}

/// A node that this command has launched.
struct Starting<'a> {
    node: &'a LocalNode,
    process: Process,
    /// Where the output of this process begins in the node's log.
    log_offset: u64,
}

async fn launch<'a>(
    cluster: &LocalCluster,
    nodes: impl IntoIterator<Item = &'a LocalNode>,
    program: &ProgramArgs,
) -> Result<Vec<Starting<'a>>, ClusterError> {
    for name in launcher::ignored_variables() {
        report::warn(format!("{name} is ignored: it does not apply to the members of a local cluster"));
    }
    // A node learns the relay's ports only when it starts, so the first node decides for all.
    if !cluster.is_running() {
        let relay = cluster.dir.relay();
        relay.daemon.stop().await?;
        if !program.direct || !cluster.settings.round_trip.is_zero() {
            relay.start(&cluster.dir).await?;
        }
    }
    let mut starting = Vec::new();
    for node in nodes {
        let log_offset = node.dir.log_bytes();
        let process = node.daemon.launch(cluster.serve_command(node, &program.path()?)).await?;
        starting.push(Starting { node, process, log_offset });
    }
    Ok(starting)
}

/// Waits until the nodes are ready. One that cannot reach a quorum only has to answer.
async fn wait_ready(cluster: &LocalCluster, all: &[Starting<'_>]) -> Result<(), ClusterError> {
    let watched: Vec<_> = all.iter().map(|starting| (starting.node.id, &starting.process)).collect();
    for awaited in all {
        let began = Instant::now();
        let probe = || cluster.probe(awaited.node, began.elapsed()).map_err(|error| error.to_string());
        if let Err(error) = launcher::wait_ready(&watched, READY_TIMEOUT, probe).await {
            let exited = |starting: &&Starting| error.exited() == Some(starting.node.id);
            return Err(all.iter().find(exited).unwrap_or(awaited).explain(error));
        }
    }
    Ok(())
}

impl Starting<'_> {
    /// Shows the end of the node's log, and returns an error that names the cause.
    fn explain(&self, error: LaunchError) -> ClusterError {
        let (id, tail) = (self.node.id, self.node.dir.log_tail(LOG_LINES, self.log_offset));
        if !tail.is_empty() {
            report::warn(format!("last lines of {}:\n{tail}", self.node.dir.log().display()));
        }
        match error {
            LaunchError::Exited { status, .. } => ClusterError::Exited {
                id,
                cause: error_line(&tail).map_or(status.to_string(), str::to_owned),
            },
            _ => ClusterError::NotReady { id, seconds: READY_TIMEOUT.as_secs(), why: error.to_string() },
        }
    }
}

/// Finds the line with which `serve` gave up, or with which it rejected an argument.
fn error_line(log: &str) -> Option<&str> {
    log.lines().rev().find_map(|line| line.strip_prefix("quorate: ").or_else(|| line.strip_prefix("error: ")))
}
