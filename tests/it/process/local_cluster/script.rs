//! `scripts/cluster.sh` is `quorate cluster`, with its own exit codes, and finds or builds the binary.

use std::{fs, os::unix::fs::symlink, process::Command};

use super::{Place, as_told, assert_fails, names_in};
use crate::support::{
    cli::{self, Done},
    needs,
};

fn command(place: &Place, arguments: &[&str]) -> Command {
    let mut script = cli::isolated(Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/cluster.sh")));
    script.env("QUORATE_BIN", cli::binary()).args(arguments).arg("--dir").arg(&place.dir);
    script
}

fn script(place: &Place, arguments: &[&str]) -> Done {
    cli::finish(command(place, arguments))
}

#[test_tag::tag(slow)]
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

    assert_eq!(script(&place, &["kill", "3"]).expect(0).stdout, "member 3 was killed\n");
    assert_eq!(place.pid(3), None);
    let status = script(&place, &["status"]).expect(0).stdout;
    let line = format!("member 3  stopped                clients {}  peers", place.endpoint(3));
    assert!(status.contains(&line) && status.contains("ENDPOINT"), "{status}");
    let restarted = script(&place, &["restart", "3"]).expect(0).stdout;
    assert_eq!(restarted, format!("member 3 is ready at {}\n", place.endpoint(3)));

    // Every command accepts the options of `start`.
    script(&place, &["stop", "--tls", "--base-port", &base_port, "--direct"]).expect(0);
    let other = script(&place, &["start", "--nodes", "5", "--base-port", &base_port]);
    assert_fails(other, 1, "was created with --nodes 3, not --nodes 5:");

    // The cluster keeps its ports and its TLS.
    script(&place, &["start", "--round-trip", "1ms"]).expect(0);
    assert_eq!(fs::read_to_string(place.dir.join("settings")).unwrap(), settings + "ROUND_TRIP=1ms\n");
    script(&place, &["stop"]).expect(0);
    assert_eq!(script(&place, &["clean"]).expect(0).stdout, format!("deleted {dir}\n"));
}

#[test_tag::tag(slow)]
#[test]
fn the_script_reports_failures_in_its_own_name() {
    needs::require!(tool("bash"));
    let place = Place::new();
    assert_fails(script(&place, &["status"]), 1, "error: there is no cluster in");
    assert_fails(script(&place, &["status"]), 1, "`scripts/cluster.sh start --dir");
    assert_fails(script(&place, &["start", "--nodes", "4"]), 1, "it must be 3 or 5");
    assert_fails(script(&place, &["start", "5"]), 1, "--nodes 5");
    assert_fails(script(&place, &["kill"]), 1, "<ID>");
    assert_fails(script(&place, &["up"]), 2, "`scripts/cluster.sh start`");
    script(&place, &["stop"]).expect(0);
}

#[test_tag::tag(slow)]
#[test]
fn the_script_builds_a_binary_only_if_there_is_none() {
    needs::require!(tool("bash"));
    let (place, target) = (Place::new(), tempfile::tempdir().unwrap());
    let cargo = target.path().join("cargo");
    let stand_in = r#"
        cd "$CARGO_TARGET_DIR"
        case $1 in
        metadata) echo "{\"target_directory\":\"$PWD\"}" ;;
        build) mkdir debug && ln -s "$BUILT" debug/quorate ;;
        esac"#;
    fs::write(&cargo, stand_in).unwrap();
    // Hides an installed binary, as the first on the PATH.
    symlink("/bin/false", target.path().join("quorate")).unwrap();
    let path = format!("{}:{}", target.path().display(), std::env::var("PATH").unwrap());

    for builds in [true, false] {
        let mut stop = command(&place, &["stop"]);
        stop.env_remove("QUORATE_BIN").env("PATH", &path).env("CARGO_TARGET_DIR", target.path());
        stop.env("CARGO", format!("sh {}", cargo.display())).env("BUILT", cli::binary());
        let said = cli::finish(stop).expect(0).stderr;
        assert_eq!(said.contains("Building"), builds, "{said}");
    }
}
