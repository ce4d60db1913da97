//! Replicas that have only their own addresses and the list of all peers, as real processes.

mod balancer;
mod clients;
mod conflicts;
mod displaced;
mod example;
mod outsiders;
mod returns;
mod serve;
mod set_aside;
mod settings;
mod shrink;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{
    SOON,
    cli::{self, Done, Running},
    cluster::signal,
    eventually, http, ports,
};

/// The addresses and the disk of one replica, and its process while it runs.
struct Machine {
    process: Option<Running>,
    peer: String,
    client: String,
    /// Holds the log, and the directory `disk` in which the process runs.
    dir: TempDir,
}

impl Machine {
    fn new() -> Machine {
        let dir = tempfile::tempdir().expect("a directory");
        Machine { process: None, peer: ports::free_addr(), client: ports::free_addr(), dir }
    }

    fn disk(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    /// The data directory of `quorate serve`.
    fn data(&self) -> PathBuf {
        self.disk().join("data")
    }

    /// Takes the data directory of a stopped replica away, and returns where it is now.
    fn unmount(&self) -> PathBuf {
        let volume = tempfile::tempdir_in(self.dir.path()).expect("a directory").keep();
        fs::rename(self.data(), &volume).expect("the data");
        volume
    }

    /// Gives a stopped replica a copy of `volume`, in place of its data.
    fn mount(&self, volume: &Path) {
        let _ = fs::remove_dir_all(self.disk());
        fs::create_dir_all(self.disk()).expect("a directory");
        assert!(Command::new("cp").arg("-a").arg(volume).arg(self.data()).status().expect("cp").success());
    }

    fn kill(&mut self) {
        self.process = None;
    }

    fn signal(&self, with: Signal) {
        signal(self.process.as_ref().expect("a process").0.id(), with);
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    fn spawn(&mut self, mut command: Command) {
        assert!(self.process.is_none(), "{} is running", self.peer);
        fs::create_dir_all(self.disk()).expect("a directory");
        let log =
            fs::File::options().create(true).append(true).open(self.dir.path().join("log")).expect("a log");
        command.current_dir(self.disk()).stdin(Stdio::null());
        command.stderr(log.try_clone().expect("another handle")).stdout(log);
        self.process = Some(Running(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"))));
    }

    /// Waits until the process ends, and returns its exit code.
    async fn exit_code(&mut self) -> Option<i32> {
        let mut process = self.process.take().expect("a process");
        let ended = async || process.0.try_wait().expect("its state").ok_or_else(|| self.log());
        eventually("the replica exits", SOON, ended).await.code()
    }

    async fn stop(&mut self) {
        self.signal(Signal::INT);
        assert_eq!(self.exit_code().await, Some(0), "{}", self.peer);
    }

    /// Kills the process, and deletes its data.
    fn lose_disk(&mut self) {
        self.process = None;
        fs::remove_dir_all(self.disk()).expect("the disk");
    }

    async fn is_ready(&self) -> bool {
        matches!(http::request(&self.client, "GET", "/readyz").await, Ok((200, _)))
    }

    async fn wait_until_ready(&self) {
        let is_ready = async || self.is_ready().await.then_some(()).ok_or_else(|| self.peer.clone());
        eventually("the replica is ready", SOON, is_ready).await;
    }

    /// Waits for a line of the log that contains all `parts`.
    async fn wait_for_log(&self, parts: &[&str]) {
        let is_found = || self.log().lines().any(|line| parts.iter().all(|part| line.contains(part)));
        eventually("the replica logs", SOON, async || is_found().then_some(()).ok_or(format!("{parts:?}")))
            .await;
    }

    fn cli(&self, arguments: &[&str]) -> Done {
        cli::run(&[&["--endpoints", &self.client, "--timeout", "30s"], arguments].concat())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("--- the log of {}\n{}", self.peer, self.log());
        }
    }
}

/// Returns the setting `peers` that lists these machines.
fn list(machines: &[Machine]) -> String {
    machines.iter().map(|machine| machine.peer.as_str()).collect::<Vec<_>>().join(",")
}

/// Waits until these machines are ready voters, and the cluster has no other member. Returns their ids. `login` has
/// options for the client.
async fn voters(machines: &[Machine], login: &[&str]) -> Vec<u64> {
    for machine in machines {
        machine.wait_until_ready().await;
    }
    eventually("exactly these replicas vote", SOON, async || {
        let listed = machines[0].cli(&[login, &["members", "-o", "json"]].concat()).expect(0).json();
        let members = listed["members"].as_array().expect("a list");
        let id_of = |machine: &Machine| {
            let member = members.iter().find(|member| member["peer_addr"] == machine.peer.as_str())?;
            member["id"].as_u64().filter(|_| member["voter"] == true)
        };
        let ids: Option<Vec<_>> = machines.iter().map(id_of).collect();
        ids.filter(|ids| ids.len() == members.len()).ok_or_else(|| listed.to_string())
    })
    .await
}
