//! `quorate cluster`, and `scripts/cluster.sh`, which calls it.

mod commands;
mod distance;
mod failures;
mod leftovers;
mod partitions;
mod run;
mod script;
mod strangers;

use std::{
    env, fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::atomic::{AtomicU32, Ordering},
};

use quorate_platform::Process;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{
    SOON,
    cli::{self, Done},
    eventually,
};

/// A place for a cluster: free ports, and a directory whose name needs quotes. Dropping it stops the cluster.
struct Place {
    dir: PathBuf,
    base_port: u32,
    parent: TempDir,
}

impl Place {
    fn new() -> Place {
        let parent = tempfile::tempdir().unwrap();
        Place { dir: parent.path().join("Ann's cluster"), base_port: free_base_port(), parent }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = cli::command();
        command.current_dir(&self.parent).arg("cluster").args(arguments).arg("--dir").arg(&self.dir);
        command
    }

    fn run(&self, arguments: &[&str]) -> Done {
        cli::finish(self.command(arguments))
    }

    /// Prepares a script that has `quorate` on its path, and its temporary files here.
    fn shell(&self, script: &str) -> Command {
        let path = format!("{}:{}", cli::binary().parent().unwrap().display(), env::var("PATH").unwrap());
        let mut shell = cli::isolated(Command::new("sh"));
        shell.args(["-c", script]).current_dir(&self.parent).env("PATH", path).env(self.marker(), "1");
        shell.env("TMPDIR", self.parent.path()).env("QUORATE_CLUSTER_DIR", &self.dir);
        shell
    }

    fn marker(&self) -> String {
        format!("PLACE_{}", self.base_port)
    }

    /// Returns the command lines of the processes that descend from [`Place::shell`].
    fn processes(&self) -> Vec<String> {
        let ours = Process::all().into_iter().filter(|process| process.has_variable(&self.marker()));
        ours.map(|process| format!("{:?}", process.arguments())).collect()
    }

    async fn wait_for_all_processes(&self) {
        eventually("all processes end", SOON, async || self.processes().pop().map_or(Ok(()), Err)).await;
    }

    fn start_command(&self, options: &[&str]) -> Command {
        self.command(&[&["start", "--base-port", &self.base_port.to_string()], options].concat())
    }

    fn start(&self, options: &[&str]) -> Done {
        cli::finish(self.start_command(options))
    }

    /// Writes the settings of a stopped cluster, as the first release did.
    fn create(&self) {
        self.write("settings", &format!("NODES=3\nBASE_PORT={}\nLOG_STORE=wal\n", self.base_port));
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.dir.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn status(&self) -> Value {
        self.run(&["status", "-o", "json"]).expect(0).json()
    }

    fn states(&self) -> Vec<String> {
        let state = |node: &Value| node["state"].as_str().unwrap().to_owned();
        self.status()["nodes"].as_array().unwrap().iter().map(state).collect()
    }

    fn pid(&self, id: u32) -> Option<u32> {
        fs::read_to_string(self.dir.join(format!("node-{id}/pid"))).ok()?.trim().parse().ok()
    }

    fn endpoint(&self, id: u32) -> String {
        format!("127.0.0.1:{}", self.base_port + id)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.run(&["stop"]);
    }
}

/// Returns a base port for up to five nodes. The ports lie between those of `free_addr` and the ephemeral ones.
fn free_base_port() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Each block of 200 ports has room for 20 clusters.
    const SLOTS: u32 = 13 * 20;
    let slots = (0..SLOTS).map(|_| (process::id() * 17 + NEXT.fetch_add(1, Ordering::Relaxed)) % SLOTS);
    let mut bases = slots.map(|slot| 30_000 + slot / 20 * 200 + slot % 20 * 5);
    bases
        .find(|base| crate::support::ports::claim(*base as u16) && ports_are_free(*base))
        .expect("free ports")
}

fn ports_are_free(base_port: u32) -> bool {
    (1..=5)
        .chain(101..=105)
        .all(|offset| TcpListener::bind(format!("127.0.0.1:{}", base_port + offset)).is_ok())
}

/// Runs a client command in a shell, after the lines with which `start` told the user to set variables.
fn as_told(started: &Done, arguments: &[&str]) -> Done {
    let is_setting = |line: &&str| line.starts_with("  export ") || line.starts_with("  unset ");
    let script: Vec<_> = started.stdout.lines().filter(is_setting).chain([r#"exec "$0" "$@""#]).collect();
    let mut shell = cli::isolated(Command::new("sh"));
    shell.args(["-c", &script.join("\n")]).arg(cli::binary()).args(arguments).args(["--timeout", "30s"]);
    shell.env("QUORATE_CLIENT_TLS_CA", "of-another-cluster.pem");
    cli::finish(shell)
}

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[track_caller]
fn assert_fails(done: Done, code: i32, words: &str) {
    assert!(done.code == Some(code) && done.stderr.contains(words), "not {code} with {words:?}: {done:?}");
}
