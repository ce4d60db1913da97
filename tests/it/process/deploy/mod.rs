//! Starts members with the exact command lines, environment variables and configurations found in `deploy/`.
//! `scripts/check/deploy.sh` validates those files against their schemas.
//!
//! Each test has its own loopback addresses (`127.A.B.1` and so on), so the configured ports are free. Only
//! the binary's path, the data directory and the listen addresses are replaced.

mod compose;
mod files;
mod kubernetes;
mod service;

use std::{
    fs,
    net::Ipv4Addr,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use quorate::Config;
use rustix::process::Signal;

use self::files::{container, read, systemd};
use crate::support::{
    SOON,
    cli::{self, Done},
    cluster::signal,
    eventually, http,
};

/// The client port that all deployment files use.
const CLIENTS: u16 = 7401;

/// The longest that the process can keep running after `shutdown_timeout` expires (`cli/serve/exit_timer`).
const EXIT_TIME_MAX: Duration = Duration::from_secs(6);

/// Picks a random loopback subnet, to avoid collisions with other tests, and returns its first three octets.
fn network() -> [u8; 3] {
    [127, rand::random_range(1..=255), rand::random()]
}

fn address([a, b, c]: [u8; 3], host: u8) -> String {
    Ipv4Addr::new(a, b, c, host).to_string()
}

/// A child process that is killed on drop.
struct Process(Child);

impl Process {
    fn start(mut command: Command, log: &Path) -> Process {
        let log = fs::File::options().create(true).append(true).open(log).expect("a log");
        let child = command.stderr(log.try_clone().expect("another handle")).stdout(log).spawn();
        Process(child.expect("the program starts"))
    }

    /// Stops the member as systemd and Kubernetes do, and returns its exit code.
    async fn stop(mut self, limit: Duration) -> Option<i32> {
        signal(self.0.id(), Signal::TERM);
        let status = eventually("the member stops", limit, async || {
            self.0.try_wait().expect("its state").ok_or_else(|| "it is running".to_owned())
        });
        status.await.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a client command against the member at `host`.
fn client(host: &str, arguments: &[&str]) -> Done {
    cli::run(&[&["--endpoints", &format!("{host}:{CLIENTS}")], arguments].concat())
}

/// Waits until a probe succeeds.
async fn wait_for_probe(host: &str, port: u16, path: &str) {
    eventually(&format!("{path} on {host} succeeds"), SOON, async || {
        match http::request(&format!("{host}:{port}"), "GET", path).await {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Checks that a command line runs the installed binary, and returns its arguments.
fn installed_program(line: &str) -> Vec<String> {
    let mut words = line.split_whitespace().map(str::to_owned);
    assert_eq!(words.next().as_deref(), Some("/usr/bin/quorate"), "{line}");
    words.collect()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_systemd_unit_starts_and_stops_a_member() {
    let (dir, host) = (tempfile::tempdir().expect("a directory"), address(network(), 1));
    let unit = systemd(&read("deploy/systemd/quorate.service"));
    let installed = read("deploy/systemd/member.toml");
    assert!(installed.contains("\"/var/lib/quorate\"") && unit["StateDirectory"] == "quorate");
    let (data, config) = (dir.path().join("data"), dir.path().join("member.toml"));
    let text = installed.replace("/var/lib/quorate", data.to_str().expect("UTF-8"));
    fs::write(&config, text.replace("127.0.0.1", &host)).expect("the configuration");
    let mut command = cli::command();
    for word in installed_program(&unit["ExecStart"]) {
        command.arg(word.replace("/etc/quorate/member.toml", config.to_str().expect("UTF-8")));
    }
    let member = Process::start(command, &dir.path().join("log"));
    wait_for_probe(&host, CLIENTS, "/readyz").await;
    client(&host, &["put", "greeting", "hello"]).expect(0);

    let stop_time = Duration::from_secs(unit["TimeoutStopSec"].parse().expect("seconds"));
    assert!(stop_time > Config::default().shutdown_timeout + EXIT_TIME_MAX, "systemd would kill the member");
    assert_eq!(unit["KillSignal"], "SIGTERM");
    assert_eq!(member.stop(stop_time).await, Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_container_starts_a_member() {
    let (dir, host) = (tempfile::tempdir().expect("a directory"), address(network(), 1));
    let file = container(&read("deploy/container/Containerfile"));
    let mut command = cli::command();
    command.args(installed_program(&file.command));
    for (name, value) in file.variables {
        let data = format!("{}/data", dir.path().display());
        command.env(name, if value == "/data" { data } else { value.replace("[::]", &host) });
    }
    let _member = Process::start(command, &dir.path().join("log"));
    wait_for_probe(&host, CLIENTS, "/readyz").await;
    client(&host, &["put", "greeting", "hello"]).expect(0);
    assert!(dir.path().join("data/log").is_dir(), "the data must be in the volume");
}

#[test_tag::tag(slow)]
#[test]
fn the_debian_package_installs_what_the_service_starts() {
    // `make install-test` installs the real package. Here, its script must at least mention each file.
    let script = files::read("scripts/package/build.sh");
    let is_installed = |path: &str| match path.strip_prefix("/usr") {
        Some(below_usr) => script.contains(&format!("put 755 \"$prefix{below_usr}\"")),
        None => script.contains(&format!("put 644 \"$tree{path}\"")),
    };
    let unit = files::systemd(&files::read("deploy/systemd/quorate.service"));
    let used =
        unit["ExecStart"].split(' ').filter(|word| word.starts_with("/usr/") || word.starts_with("/etc/"));
    let found: Vec<_> = used.map(is_installed).collect();
    assert_eq!(found, [true, true], "the binary or its configuration is missing from the package");
}
