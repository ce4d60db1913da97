//! Checks that etcd's clients repeat a write that has timed out only if that is harmless. etcdctl uses the Go client.

use std::{
    fs,
    process::{Command, Output, Stdio},
};

use futures::future::join_all;
use serde_json::Value;

use crate::support::{
    SOON,
    cluster::{Cluster, HANG_MS, Spec},
    eventually,
    http::gateway,
    needs,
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

/// Starts a cluster in which no write can commit, and returns a function that lets the disks work again.
async fn with_hanging_disks(flags: &[&str]) -> (Cluster, impl Fn()) {
    // Long election timeouts keep the leader in office, and the members in service, while the disks hang.
    let patient = ["--election-timeout-min", "3s", "--election-timeout-max", "4s"];
    let flags = patient.iter().chain(flags).map(|flag| flag.to_string()).collect();
    let delays = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec { flags, ..Spec::default() }, delays.path()).await;
    let ids = cluster.ids();
    let delay_syncs = move |ms: &str| {
        for id in &ids {
            fs::write(delays.path().join(id.to_string()), ms).unwrap();
        }
    };
    delay_syncs(HANG_MS);
    (cluster, move || delay_syncs("0"))
}

/// Runs `writes` at once while all disks hang, so that each times out. Then lets the cluster apply them, and returns
/// the output of `read`.
async fn after_timeouts(writes: &[String], read: &str) -> String {
    let (cluster, resume_disks) = with_hanging_disks(&[]).await;
    let running: Vec<_> = writes.iter().map(|write| etcdctl(&cluster, write).spawn().unwrap()).collect();
    for write in running {
        stdout(write.wait_with_output().unwrap()).expect_err("no write can commit");
    }
    resume_disks();
    let run = |arguments| stdout(etcdctl(&cluster, arguments).output().unwrap());
    eventually("a later write is applied", SOON, async || run("put later x")).await;
    run(read).unwrap()
}

/// Regression: `DEADLINE_EXCEEDED` arrived 50 ms before the client's deadline, so the client sent the put again.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_put_is_not_repeated_just_before_the_clients_deadline() {
    needs::require!(tool("etcdctl"));
    let puts: Vec<_> = (0..6).map(|key| format!("--command-timeout 1s put key-{key} x")).collect();
    let found: Value =
        serde_json::from_str(&after_timeouts(&puts, "get --prefix key- -w json").await).unwrap();
    let kvs = found["kvs"].as_array().expect("a put has reached the log");
    assert!(kvs.iter().all(|kv| kv["version"] == 1), "{found}");
}

/// The gateway turns `UNAVAILABLE`, after which clients try again, into 503, and `UNKNOWN` into 500.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_call_that_is_harmless_to_repeat_gets_a_code_that_clients_retry() {
    let calls = [
        ("lease/revoke", r#"{"ID":7}"#, 503),
        ("lease/grant", r#"{"TTL":60}"#, 503),
        ("maintenance/alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#, 503),
        ("election/resign", r#"{"leader":{"key":"YQ==","rev":2}}"#, 503),
        ("lease/grant", r#"{"TTL":60,"ID":8}"#, 500),
        ("lock/unlock", r#"{"key":"YQ=="}"#, 500),
        ("kv/put", r#"{"key":"YQ=="}"#, 500),
        ("kv/deleterange", r#"{"key":"YQ=="}"#, 500),
    ];
    let (cluster, _disks) = with_hanging_disks(&["--timeout-max", "1s"]).await;
    let leader = cluster.client_addr(cluster.leader().await);
    let answers = join_all(calls.map(|(path, body, _)| gateway(leader, path, body))).await;
    for ((path, body, expected), answer) in calls.into_iter().zip(answers) {
        let (status, text) = answer.unwrap();
        assert!(status == expected && text.contains("timed out"), "{path} {body}: {status} {text}");
    }
}
