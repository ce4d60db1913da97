//! A correct client passes, and each bug that is planted in it is found.

use std::{env, fs};

use super::{Run, command};
use crate::support::{cli, needs, repository::root};

const CORRECT: &str = "python3 http_client.py";

/// Runs the correct client, with parts of its source replaced.
fn run_with_bugs(bugs: &[(&str, &str)], options: &str) -> Run {
    let mut source = fs::read_to_string(root().join("examples/torture/http_client.py")).unwrap();
    for (right, wrong) in bugs {
        assert!(source.contains(right), "the example lacks `{right}`");
        source = source.replace(right, wrong);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, source).unwrap();
    Run::new(&format!("python3 '{}'", file.path().display()), options, 1)
}

#[test_tag::tag(slow)]
#[test]
fn a_correct_client_is_not_blamed_for_being_paused_or_killed() {
    needs::require!(python());
    let options = "--holders 3 --nemesis pause,client-pause,client-kill --duration 17s";
    let Run { summary, dir } = Run::new(CORRECT, options, 0);
    for fault in ["pause", "client-pause", "client-kill"] {
        assert!(summary["faults_by_kind"][fault][1].as_u64() > Some(0), "{summary:#}");
    }
    assert!(summary["locks"]["lost_by_paused_holders"].as_u64() > Some(0), "{summary:#}");
    assert!(summary["chances"]["lease-lifetime"]["count"].as_u64() > Some(0), "{summary:#}");
    cli::run(&["check", dir.path().join("history.jsonl").to_str().unwrap()]).expect(0);
}

#[test_tag::tag(long)]
#[test]
fn a_correct_client_passes_on_etcd() {
    needs::require!(python());
    let etcd = env::var("ETCD_BIN").unwrap_or("etcd".to_owned());
    needs::require!(tool(&etcd));
    let dir = tempfile::tempdir().unwrap();
    // No fault deposes the leader, after which etcd itself may end leases early.
    let options = "--store etcd --holders 2 --duration 9s --nemesis lost-answer,client-pause,client-kill";
    let mut torture = command(CORRECT, options, &dir);
    torture.args(["--program", &etcd]);
    cli::finish(torture).expect(0);
}

#[test_tag::tag(long)]
#[test]
fn a_write_that_is_sent_again_is_found() {
    needs::require!(python());
    let put = r#"call("kv/put", key=key, value=value)"#;
    let repeated = format!(r#"{put}; request["id"] % 10 == 0 and {put}"#);
    let run = run_with_bugs(&[(put, &repeated)], "--workload set --nemesis none --duration 5s");
    run.says(&["once, but was applied 2 times"]);
    run.reports("applied-twice");
}

#[test_tag::tag(long)]
#[test]
fn a_holder_that_ignores_its_clock_and_its_guard_is_found() {
    needs::require!(python());
    let bugs = [
        ("0.95 * self.ttl", "10 * self.ttl"),
        ("put_if(guard, key=key, value=value) > 0", r#"bool(call("kv/put", key=key, value=value))"#),
    ];
    let run = run_with_bugs(
        &bugs,
        "--workload lock --holders 3 --lock-ttl 2s --nemesis client-pause --duration 13s",
    );
    run.says(&["split-brain-lock", "both held", "Seen by s", "(client ", "mutual exclusion"]);
    run.reports("split-brain-lock");
    run.says(&["wrote with token"]);
}

#[test_tag::tag(long)]
#[test]
fn a_holder_that_checks_its_clock_instead_of_guarding_is_found() {
    needs::require!(python());
    let unguarded = r#"sent < self.renewed + 0.95 * self.ttl and bool(call("kv/put", key=key, value=value))"#;
    let bug = ("put_if(guard, key=key, value=value) > 0", unguarded);
    run_with_bugs(&[bug], "--workload lock --holders 6 --nemesis none --duration 6s")
        .reports("stale-token-write");
}

#[test_tag::tag(long)]
#[test]
fn a_holder_that_reads_its_lock_and_then_writes_is_found() {
    needs::require!(python());
    let is_held = r#"str(request["token"]) in [kv["create_revision"] for kv in call("kv/range", key=lock).get("kvs", [])]"#;
    let unguarded = format!(r#"{is_held} and bool(call("kv/put", key=key, value=value))"#);
    let bug = ("put_if(guard, key=key, value=value) > 0", unguarded.as_str());
    run_with_bugs(&[bug], "--workload lock --holders 6 --lock-ttl 2s --nemesis none --duration 10s")
        .says(&["stale-token-write", "key had been deleted"]);
}

#[test_tag::tag(long)]
#[test]
fn a_lock_that_outlives_its_dead_holder_is_found() {
    needs::require!(python());
    let bugs = [
        ("put_if(guard, key=lock, lease=self.lease)", "put_if(guard, key=lock)"),
        (r#"call("lease/revoke", ID=self.lease)"#, r#"call("kv/deleterange", key=lock)"#),
    ];
    let options =
        "--workload lock --holders 2 --lock-ttl 2s --nemesis client-kill --duration 10s --client-timeout 8s";
    run_with_bugs(&bugs, options).says(&["no-recovery", "never expires"]);
}

#[test_tag::tag(long)]
#[test]
fn a_client_that_changes_its_keys_is_found() {
    needs::require!(python());
    let bug = ("str(value).encode()", r#"(("mine/" if name == "key" else "") + str(value)).encode()"#);
    run_with_bugs(&[bug], "--workload set --nemesis none --duration 5s").says(&["or changes the keys"]);
}

#[test_tag::tag(long)]
#[test]
fn a_client_that_never_reconnects_is_found() {
    needs::require!(python());
    let bug = ("ENDPOINTS.append(ENDPOINTS.pop(0))", r#"ENDPOINTS[0] = "127.0.0.1:0""#);
    run_with_bugs(&[bug], "--workload set --nemesis kill --duration 6s --client-timeout 6s")
        .reports("no-recovery");
}
