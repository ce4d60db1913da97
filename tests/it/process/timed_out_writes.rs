//! Checks with etcdctl, which uses etcd's Go client, that a write that times out is applied at most once.

use std::{
    fs,
    process::{Command, Output, Stdio},
};

use serde_json::Value;

use crate::support::{
    SOON,
    cluster::{Cluster, HANG_MS, Spec},
    eventually, needs,
};

fn etcdctl(cluster: &Cluster, arguments: &str) -> Command {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(["--endpoints", &cluster.endpoints().join(",")]);
    command.args(arguments.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn stdout(Output { status, stdout, stderr }: Output) -> Result<String, String> {
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
}

/// Runs `writes` at once while all disks hang, so that each times out. Then lets the cluster apply them, and returns
/// the output of `read`.
async fn after_timeouts(flags: &[&str], writes: &[String], read: &str) -> String {
    // Long election timeouts keep the leader in office, and the members in service, while the disks hang.
    let patient = ["--election-timeout-min", "3s", "--election-timeout-max", "4s"];
    let flags = patient.iter().chain(flags).map(|flag| flag.to_string()).collect();
    let delays = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec { flags, ..Spec::default() }, delays.path()).await;
    let delay_syncs = |ms| {
        cluster.ids().iter().for_each(|id| fs::write(delays.path().join(id.to_string()), ms).unwrap());
    };

    delay_syncs(HANG_MS);
    let running: Vec<_> = writes.iter().map(|write| etcdctl(&cluster, write).spawn().unwrap()).collect();
    for write in running {
        stdout(write.wait_with_output().unwrap()).expect_err("no write can commit");
    }
    delay_syncs("0");
    let run = |arguments| stdout(etcdctl(&cluster, arguments).output().unwrap());
    eventually("a later write is applied", SOON, async || run("put later x")).await;
    run(read).unwrap()
}

/// Regression: `DEADLINE_EXCEEDED` arrived 50 ms before the client's deadline, so the client sent the put again.
#[tokio::test(flavor = "multi_thread")]
async fn a_put_is_not_repeated_just_before_the_clients_deadline() {
    needs::require!(tool("etcdctl"));
    let puts: Vec<_> = (0..6).map(|key| format!("--command-timeout 1s put key-{key} x")).collect();
    let found: Value =
        serde_json::from_str(&after_timeouts(&[], &puts, "get --prefix key- -w json").await).unwrap();
    let kvs = found["kvs"].as_array().expect("a put has reached the log");
    assert!(kvs.iter().all(|kv| kv["version"] == 1), "{found}");
}

/// Regression: the member's own timeout had the code `UNAVAILABLE`, so the client granted another lease.
#[tokio::test(flavor = "multi_thread")]
async fn a_grant_is_not_repeated_after_the_members_timeout() {
    needs::require!(tool("etcdctl"));
    let grant = "--command-timeout 5s lease grant 600".to_owned();
    let leases = after_timeouts(&["--timeout-max", "1s"], &[grant], "lease list").await;
    assert!(leases.starts_with("found 1 leases"), "{leases}");
}
