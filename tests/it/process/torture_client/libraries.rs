//! Two of etcd's libraries end up with two holders. Each test runs only if its library can be used.

use std::process::Command;

use super::{Run, is_installed};
use crate::support::repository::root;

#[test]
fn aetcd_has_two_holders() {
    if is_installed("python3", &["-c", "import aetcd"]) {
        let options = "--workload lock --holders 9 --nemesis pause --duration 22s";
        Run::new("python3 aetcd_client.py", options, 1).reports("split-brain-lock");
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
        let options = "--workload lock --holders 21 --nemesis pause,client-pause --duration 28s";
        Run::new(&format!("'{program}'"), options, 1).reports("split-brain-lock");
    }
}
