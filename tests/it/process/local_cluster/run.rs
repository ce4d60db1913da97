//! `cluster run` gives a command its own cluster, and leaves nothing behind.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    thread,
};

use rustix::process::Signal;

use super::{Place, assert_fails, names_in};
use crate::support::{cli, cluster::signal};

fn run(place: &Place, script: &str) -> Command {
    let mut command = place.shell(r#"exec quorate cluster run -- sh -ec "$0""#);
    command.arg(script);
    command
}

/// Starts a script, and waits until it prints `ready`.
fn spawn(place: &Place, script: &str) -> Child {
    let mut child = run(place, script).stdout(Stdio::piped()).spawn().unwrap();
    assert!(BufReader::new(child.stdout.as_mut().unwrap()).lines().any(|line| line.unwrap() == "ready"));
    child
}

#[test_tag::tag(long)]
#[test]
fn twenty_runs_at_once_have_a_cluster_each() {
    let place = Place::new();
    // Each script waits for the others, so all clusters exist at the same time.
    let script = r#"quorate get a --timeout 30s || [ $? = 1 ]; touch $$.up
        until set -- *.up; [ $# = 20 ]; do sleep 0.5; done; echo "$QUORATE_ENDPOINTS""#;
    let run = || {
        // With the usual heartbeat, sixty idle members of a test build need more than a small machine.
        let mut run = run(&place, script);
        run.env("QUORATE_HEARTBEAT", "1s");
        run.env("QUORATE_ELECTION_TIMEOUT_MIN", "6s").env("QUORATE_ELECTION_TIMEOUT_MAX", "12s");
        cli::finish(run).expect(0).stdout
    };
    let endpoints = thread::scope(|scope| {
        let runs = [(); 20].map(|()| scope.spawn(run));
        BTreeSet::from(runs.map(|run| run.join().unwrap()))
    });
    assert_eq!(endpoints.len(), 20);
    assert_eq!(place.processes(), [""; 0]);
    assert!(names_in(place.parent.path()).iter().all(|name| name.ends_with(".up")));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn nothing_stays_after_sigkill() {
    let place = Place::new();
    let script = "quorate cluster restart 1; quorate cluster pause 2; (sleep 100 &)
        quorate cluster run -- sh -c 'echo ready; sleep 100'";
    let mut child = spawn(&place, script);
    assert_eq!(names_in(place.parent.path()).len(), 2);
    child.kill().unwrap();
    child.wait().unwrap();
    place.wait_for_all_processes().await;
    assert_eq!(names_in(place.parent.path()), [""; 0]);
}

#[test_tag::tag(slow)]
#[test]
fn the_command_gets_signals_and_decides_the_exit_code() {
    let place = Place::new();
    let mut child = spawn(&place, "trap 'exit 42' TERM; echo ready; sleep 100 & wait");
    signal(child.id(), Signal::TERM);
    assert_eq!(child.wait().unwrap().code(), Some(42));
    assert_fails(cli::finish(place.shell("quorate cluster run ./missing")), 127, "cannot run ./missing");
    assert_eq!([place.processes(), names_in(place.parent.path())], [[""; 0]; 2]);
}

#[test_tag::tag(slow)]
#[test]
fn a_named_directory_is_kept_and_not_used_twice() {
    let place = Place::new();
    let run = || cli::finish(place.shell("quorate cluster run --tls --dir kept -- quorate status"));
    run().expect(0);
    assert_fails(run(), 2, "already has a cluster");
    assert!(place.parent.path().join("kept/node-3/log").exists());
    assert_eq!(place.processes(), [""; 0]);
}

/// The variables that suit all members of a cluster alike. A new variable must either be listed here, or be ignored.
const INHERITED: &str = "AUDIT_ BACKUP_ CLIENT_BYTES_MAX CLOCK_DRIFT_MAX CONNECTIONS_MAX DEFAULT_TIMEOUT \
    ELECTION_TIMEOUT_ ENGINE_CACHE_BYTES ENTRY_CACHE_BYTES FREE_BYTES_MIN GUARDS_MAX HEARTBEAT HISTORY_KEPT INDEX_BYTES_MAX \
    INFLIGHT_ KEY_BYTES_MAX LEASE LOCAL_READS LOCK_PERMITS_MAX LOG OTLP_ PEER_NETWORK_TRUSTED RANGE_ REQUEST_BYTES_MAX SESSIONS_MAX \
    SHUTDOWN_TIMEOUT SNAPSHOT_LOG_BYTES STALENESS_INTERVAL THREADS TIMEOUT_MAX TOKEN_TTL TXN_ VALUE_ VOTERS_MAX WATCH";

#[test_tag::tag(slow)]
#[test]
fn no_variable_of_a_replica_breaks_the_cluster() {
    let place = Place::new();
    let config = place.parent.path().join("replica.toml");
    std::fs::write(&config, "peers = [\"127.0.0.1:1\"]\n").unwrap();
    let help = cli::run(&["serve", "--help"]).expect(0).stdout;
    let words = help.split(|c: char| !c.is_ascii_uppercase() && c != '_');
    let is_inherited = |name: &str| INHERITED.split_whitespace().any(|start| name.starts_with(start));
    let others: BTreeSet<_> = words
        .filter(|word| {
            word.strip_prefix("QUORATE_").is_some_and(|name| !name.is_empty() && !is_inherited(name))
        })
        .collect();
    assert!(others.contains("QUORATE_PEERS"), "{others:?}");

    let mut command = run(&place, "quorate put a b --timeout 30s");
    command.envs(others.iter().map(|name| (name, &config)));
    let stderr = cli::finish(command).expect(0).stderr;
    for name in others {
        assert!(stderr.contains(&format!("{name} is ignored")), "{name}: {stderr}");
    }
}
