//! Two of etcd's libraries can end up with two holders of a lock. Whether they do in a given run depends on the
//! members that they pick and on timing, so these tests check that nothing else goes wrong. `verdicts` checks that
//! two holders are found.

use std::{fs::File, io::BufReader, process::Command};

use quorate_check::{
    Options, check,
    format::{self, Format},
};

use super::{Run, command};
use crate::support::{cli, needs, repository::root};

fn assert_no_fault_but_two_holders(client: &str) {
    let options = "--workload lock --holders 9 --nemesis pause,client-pause --duration 15s";
    let dir = tempfile::tempdir().unwrap();
    let run = Run { summary: cli::finish(command(client, options, &dir)).json(), dir };
    assert!(run.summary["locks"]["acquired"].as_u64() > Some(0), "{:#}", run.summary);

    let history = BufReader::new(File::open(run.dir.path().join("history.jsonl")).unwrap());
    let violations = check(&format::read(history, Format::Jsonl).unwrap(), &Options::default()).violations;
    assert!(violations.iter().all(|violation| violation.anomaly == "split-brain-lock"), "{violations:?}");
    let verdict = if violations.is_empty() { "ok" } else { "violated" };
    assert_eq!(run.summary["verdict"], verdict, "{:#}", run.summary);
}

#[test_tag::tag(long)]
#[test]
fn aetcd_has_no_fault_but_two_holders() {
    needs::require!(python(), probed("the Python package aetcd", "python3 -c 'import aetcd'"));
    assert_no_fault_but_two_holders("python3 aetcd_client.py");
}

#[test_tag::tag(long)]
#[test]
fn etcds_go_client_has_no_fault_but_two_holders() {
    let module = root().join("examples/torture/clientv3");
    needs::require!(go(&module));
    let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/clientv3");
    let mut go = Command::new("go");
    go.current_dir(module).args(["build", "-trimpath", "-buildvcs=false", "-o", program]);
    assert!(go.status().unwrap().success());
    assert_no_fault_but_two_holders(&format!("'{program}'"));
}
