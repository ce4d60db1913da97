//! The command line of a member.

use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_types::NodeId;

/// The variables that describe a single member: its identity, addresses and certificates. Members inherit all
/// other variables, such as `QUORATE_HEARTBEAT`.
const NOT_INHERITED: [&str; 19] = [
    "QUORATE_ID",
    "QUORATE_DATA_DIR",
    "QUORATE_MEMBERS",
    "QUORATE_PEERS",
    "QUORATE_JOIN",
    "QUORATE_LEARNER",
    "QUORATE_REPLACE",
    "QUORATE_ADVERTISE_PEER",
    "QUORATE_ADVERTISE_CLIENT",
    "QUORATE_LISTEN_PEER",
    "QUORATE_LISTEN_CLIENT",
    "QUORATE_LISTEN_PROBES",
    "QUORATE_PEER_DIAL",
    "QUORATE_TLS_CERT",
    "QUORATE_TLS_KEY",
    "QUORATE_TLS_CLIENT_CA",
    "QUORATE_PEER_TLS_CERT",
    "QUORATE_PEER_TLS_KEY",
    "QUORATE_PEER_TLS_CA",
];

/// The variable that names a configuration file. Members inherit it, unless that file describes a single member.
const CONFIG: &str = "QUORATE_CONFIG";

/// Returns the variables that are set in this process, but that members do not inherit.
pub fn ignored_variables() -> Vec<&'static str> {
    let config = env::var_os(CONFIG).and_then(|file| fs::read(file).ok());
    let is_of_one_member = config.is_some_and(|text| describes_one_member(&String::from_utf8_lossy(&text)));
    let set = NOT_INHERITED.into_iter().filter(|name| env::var_os(name).is_some());
    set.chain(is_of_one_member.then_some(CONFIG)).collect()
}

/// Whether a configuration file has a setting of a single member that the flags of [`Bootstrap`] do not override.
fn describes_one_member(config: &str) -> bool {
    let mut keys =
        config.lines().filter_map(|line| Some(line.split_once('=')?.0.trim_start_matches('\u{feff}').trim()));
    keys.any(|key| {
        ["peers", "join", "learner", "replace"].contains(&key)
            || key.starts_with("listen_")
            || key.starts_with("advertise_")
    })
}

/// The addresses at which others reach a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Addrs {
    /// The address for other members.
    pub peer: String,
    /// The address for clients.
    pub client: String,
}

impl Addrs {
    /// Pairs two addresses of the form `HOST:PORT`.
    pub fn new(peer: impl Into<String>, client: impl Into<String>) -> Addrs {
        Addrs { peer: peer.into(), client: client.into() }
    }
}

/// Where a member keeps its data, and how it gets into its cluster.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    admission: Vec<String>,
    data_dir: PathBuf,
}

impl Bootstrap {
    /// Describes the member `id`, which is one of the `founders` of a cluster.
    pub fn founder(
        id: NodeId,
        founders: impl IntoIterator<Item = (NodeId, Addrs)>,
        data_dir: &Path,
    ) -> Bootstrap {
        let mut admission = vec!["--id".to_owned(), id.to_string()];
        for (id, Addrs { peer, client }) in founders {
            admission.extend(["--member".to_owned(), format!("{id}={peer},{client}")]);
        }
        Bootstrap { admission, data_dir: data_dir.to_owned() }
    }

    /// Describes a member that joins a running cluster through the peer address `via`.
    pub fn joiner(via: &str, own: &Addrs, data_dir: &Path) -> Bootstrap {
        let admission = ["--join", via, "--advertise-peer", &own.peer, "--advertise-client", &own.client];
        Bootstrap { admission: admission.map(str::to_owned).to_vec(), data_dir: data_dir.to_owned() }
    }

    /// Returns the flags that `serve` and `restore` share.
    pub fn flags(&self) -> impl Iterator<Item = OsString> {
        let data_dir = ["--data-dir".into(), self.data_dir.clone().into()];
        self.admission.iter().map(OsString::from).chain(data_dir)
    }

    /// Turns a command that runs `quorate` into one that runs this member, with a log in JSON.
    pub fn serve(&self, mut program: Command) -> Command {
        program.arg("serve").args(self.flags()).args(["--log-format", "json"]);
        for name in NOT_INHERITED.into_iter().chain(ignored_variables()) {
            program.env_remove(name);
        }
        crate::credentials::withhold(&mut program);
        program
    }
}
