//! `scripts/cluster.sh` keeps its output, its exit codes and its files.

use std::{fs, process::Command};

use super::{Place, as_told, assert_fails, names_in};
use crate::support::{
    cli::{self, Done},
    needs,
};

fn script(place: &Place, arguments: &[&str]) -> Done {
    let mut script = cli::isolated(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/cluster.sh")));
    script.env("QUORATE_BIN", cli::binary()).args(arguments).arg("--dir").arg(&place.dir);
    cli::finish(script)
}

#[test]
fn the_script_runs_a_cluster_with_tls() {
    needs::require!(tool("bash"));
    needs::require!(tool("git"));
    let place = Place::new();
    let (base_port, dir) = (place.base_port.to_string(), place.dir.display());
    let started = script(&place, &["start", "--tls", "--base-port", &base_port]).expect(0);
    as_told(&started, &["get", "greeting"]).expect(1);
    assert_eq!(
        names_in(&place.dir),
        [".gitignore", "certs", "node-1", "node-2", "node-3", "relay", "settings"]
    );
    let untracked = place.shell("git init --quiet && git status --porcelain");
    assert_eq!(cli::finish(untracked).expect(0).stdout, "");
    assert_eq!(names_in(&place.dir.join("node-2")), ["data", "log", "pid"]);
    let settings = fs::read_to_string(place.dir.join("settings")).unwrap();
    assert_eq!(settings, format!("NODES=3\nBASE_PORT={base_port}\nLOG_STORE=wal\nTLS=yes\n"));

    assert!(script(&place, &["isolate", "2"]).expect(0).stdout.contains("isolated"));
    script(&place, &["heal"]).expect(0);

    assert_eq!(script(&place, &["kill", "3"]).expect(0).stdout, "node 3 was killed\n");
    assert_eq!(place.pid(3), None);
    let status = script(&place, &["status"]).expect(0).stdout;
    let line = format!("node 3  stopped                clients {}  peers", place.endpoint(3));
    assert!(status.contains(&line) && status.contains("ENDPOINT"), "{status}");
    let restarted = script(&place, &["restart", "3"]).expect(0).stdout;
    assert_eq!(restarted, format!("node 3 is ready at {}\n", place.endpoint(3)));

    script(&place, &["stop"]).expect(0);
    assert_fails(script(&place, &["start", "--base-port", &base_port]), 1, "TLS: yes, not of");
    assert_eq!(script(&place, &["clean"]).expect(0).stdout, format!("deleted {dir}\n"));
}

#[test]
fn the_script_reports_failures_in_its_own_name() {
    needs::require!(tool("bash"));
    let place = Place::new();
    assert_fails(script(&place, &["status"]), 1, "error: there is no cluster in");
    assert_fails(script(&place, &["status"]), 1, "`scripts/cluster.sh start --dir");
    assert_fails(script(&place, &["start", "--nodes", "4"]), 1, "it must be 3 or 5");
    assert_fails(script(&place, &["kill"]), 1, "`kill` needs a node id");
    assert_fails(script(&place, &["dance"]), 2, "unknown command dance");
    script(&place, &["stop"]).expect(0);
}
