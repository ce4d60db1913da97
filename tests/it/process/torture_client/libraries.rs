//! Two of etcd's libraries end up with two holders. Each test runs only if its library can be used.

use std::process::Command;

use super::{Run, command, is_installed};
use crate::support::{cli, repository::root};

/// Whether holds overlap depends on the members that the clients pick, and on the speed of the handover.
const RUNS_MAX: usize = 6;

fn assert_two_holders(client: &str) {
    let options = "--workload lock --holders 9 --nemesis pause,client-pause --duration 15s";
    let mut runs = (0..RUNS_MAX).map(|_| {
        let dir = tempfile::tempdir().unwrap();
        Run { summary: cli::finish(command(client, options, &dir)).json(), dir }
    });
    runs.find(|run| run.summary["verdict"] == "violated").expect("a violation").reports("split-brain-lock");
}

#[test]
fn aetcd_has_two_holders() {
    if is_installed("python3", &["-c", "import aetcd"]) {
        assert_two_holders("python3 aetcd_client.py");
    }
}

#[test]
fn etcds_go_client_has_two_holders() {
    if is_installed("go", &["version"]) {
        let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/clientv3");
        let mut go = Command::new("go");
        go.current_dir(root().join("examples/torture/clientv3"));
        assert!(
            go.args(["build", "-trimpath", "-buildvcs=false", "-o", program]).status().unwrap().success()
        );
        assert_two_holders(&format!("'{program}'"));
    }
}
