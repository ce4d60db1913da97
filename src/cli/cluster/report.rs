//! What `cluster` prints.

use std::{
    collections::BTreeMap,
    env,
    fmt::Display,
    io::{self, Write},
    path::Path,
};

use quorate_commands::{
    OutputForm,
    launcher::{TLS_VARIABLES, client_variables},
    output,
};
use quorate_types::NodeId;
use serde::Serialize;

use super::{daemon::pid_of, dir::ClusterDir, local::LocalCluster, node::LocalNode};

/// Standard output, in the form that the user chose.
pub(super) struct Report<'a> {
    pub out: &'a mut dyn Write,
    pub form: OutputForm,
    pub dir: &'a ClusterDir,
}

impl Report<'_> {
    pub fn is_json(&self) -> bool {
        self.form == OutputForm::Json
    }

    /// Says that a cluster is ready, and how to use it. `program` is the name of this program.
    pub async fn started(&mut self, cluster: &LocalCluster, program: &Path) -> io::Result<()> {
        if self.is_json() {
            return self.status(cluster).await;
        }
        let (settings, dir, program) = (cluster.settings, cluster.dir.path().display(), quoted(program));
        let state = if cluster.has_quorum() { "is ready" } else { "has no quorum" };
        writeln!(self.out, "A cluster of {} members {state}. Data and logs are in {dir}.\n", settings.nodes)?;
        writeln!(self.out, "  endpoints  {}", settings.endpoints().join(","))?;
        if !settings.round_trip.is_zero() {
            let round_trip = humantime::format_duration(settings.round_trip);
            writeln!(self.out, "  distance   a round trip between two members takes {round_trip}")?;
        }
        writeln!(self.out, "\nTry these commands:\n")?;
        if !settings.tls && TLS_VARIABLES.iter().any(|name| env::var_os(name).is_some()) {
            writeln!(self.out, "  unset {}", TLS_VARIABLES.join(" "))?;
        }
        for (name, value) in variables(cluster) {
            writeln!(self.out, "  export {name}={}", quoted(value))?;
        }
        for command in ["put greeting hello", "get greeting --consistency linearizable --evidence", "status"]
        {
            writeln!(self.out, "  {program} {command}")?;
        }
        Ok(())
    }

    /// Shows the process and the addresses of every node.
    pub async fn status(&mut self, cluster: &LocalCluster) -> io::Result<()> {
        if self.is_json() {
            return output::json(self.out, &ClusterObject::new(cluster).await);
        }
        let groups = self.dir.relay().groups();
        for node in cluster.nodes() {
            let NodeObject { id, state, pid, client_addr, peer_addr, .. } = NodeObject::new(&node, self.dir);
            let isolated = groups.describe(id).map(|words| format!("  {words}")).unwrap_or_default();
            let state = pid.map_or(state.to_owned(), |pid| format!("{state} (pid {pid})"));
            writeln!(
                self.out,
                "member {id}  {state:<22} clients {client_addr}  peers {peer_addr}{isolated}"
            )?;
        }
        Ok(())
    }

    /// Says what has happened to a node, such as "was killed".
    pub fn node(&mut self, node: &LocalNode, event: &str) -> io::Result<()> {
        self.either(&NodeObject::new(node, self.dir), format!("member {} {event}", node.id))
    }

    /// Says that these nodes were isolated together. JSON has one document, so several nodes print the whole status.
    pub async fn isolated(&mut self, cluster: &LocalCluster, nodes: &[LocalNode]) -> io::Result<()> {
        if self.is_json() && nodes.len() > 1 {
            return self.status(cluster).await;
        }
        let groups = self.dir.relay().groups();
        for node in nodes {
            let isolated = groups.describe(node.id).unwrap_or_default();
            self.node(node, &format!("is {isolated}; clients still reach it at {}", node.addrs.client))?;
        }
        Ok(())
    }

    /// Says what has happened to the whole cluster.
    pub fn outcome(&mut self, outcome: Outcome) -> io::Result<()> {
        let dir = self.dir.path().display().to_string();
        let text = match outcome {
            Outcome::NoCluster => format!("there is no cluster in {dir}; use --dir if it is elsewhere"),
            Outcome::Healed => "no member is isolated any more".to_owned(),
            Outcome::Stopped if !self.dir.path().exists() => format!("stopped; {dir} is gone"),
            Outcome::Stopped => format!("stopped; the data is still in {dir} (`clean` deletes it)"),
            Outcome::Deleted => format!("deleted {dir}"),
            Outcome::Emptied => format!("deleted the cluster in {dir}, and kept everything else there"),
        };
        self.either(&DirObject { dir, outcome }, text)
    }

    fn either(&mut self, object: &impl Serialize, text: String) -> io::Result<()> {
        if self.is_json() { output::json(self.out, object) } else { writeln!(self.out, "{text}") }
    }
}

/// What `stop`, `heal` or `clean` did.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    NoCluster,
    Stopped,
    Healed,
    Deleted,
    /// The cluster is deleted, but its directory remains.
    Emptied,
}

#[derive(Serialize)]
struct DirObject {
    dir: String,
    outcome: Outcome,
}

#[derive(Serialize)]
struct ClusterObject {
    dir: String,
    endpoints: Vec<String>,
    variables: BTreeMap<&'static str, String>,
    leader: Option<NodeId>,
    nodes: Vec<NodeObject>,
}

impl ClusterObject {
    async fn new(cluster: &LocalCluster) -> ClusterObject {
        ClusterObject {
            dir: cluster.dir.path().display().to_string(),
            endpoints: cluster.settings.endpoints(),
            variables: variables(cluster).into_iter().collect(),
            leader: cluster.leader().await,
            nodes: cluster.nodes().iter().map(|node| NodeObject::new(node, &cluster.dir)).collect(),
        }
    }
}

#[derive(Serialize)]
struct NodeObject {
    id: NodeId,
    state: &'static str,
    isolated: bool,
    pid: Option<u32>,
    client_addr: String,
    peer_addr: String,
    log: String,
}

impl NodeObject {
    fn new(node: &LocalNode, dir: &ClusterDir) -> NodeObject {
        let process = node.daemon.process();
        NodeObject {
            id: node.id,
            state: match &process {
                None => "stopped",
                Some(process) if process.is_stopped => "paused",
                Some(_) => "running",
            },
            isolated: dir.relay().groups().is_isolated(node.id),
            pid: process.as_ref().map(pid_of),
            client_addr: node.addrs.client.clone(),
            peer_addr: node.addrs.peer.clone(),
            log: node.dir.log().display().to_string(),
        }
    }
}

/// Returns the variables that client commands need to reach the cluster.
fn variables(cluster: &LocalCluster) -> Vec<(&'static str, String)> {
    client_variables(&cluster.settings.endpoints(), cluster.client_tls())
}

/// Quotes a word for a shell, if it needs quotes.
pub(super) fn quoted(word: impl AsRef<Path>) -> String {
    output::shell_word(word.as_ref().as_os_str().as_encoded_bytes())
}

/// Names the faults that `start` leaves in place.
pub(super) fn warn_of_faults(cluster: &LocalCluster) {
    for node in cluster.nodes() {
        let Some(process) = node.daemon.process() else { continue };
        let id = node.id;

        if process.is_stopped {
            warn(format!("member {id} is paused until you run `quorate cluster resume {id}`"));
        }
        if let Some(isolated) = cluster.dir.relay().groups().describe(id) {
            warn(format!("member {id} is {isolated} until you run `quorate cluster heal`"));
        }
    }
}

/// Prints to standard error. It has no prefix, which marks the line with which a command fails.
pub(super) fn warn(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}
