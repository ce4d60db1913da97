//! The commands in `docs/http.md`, and the example in Node.

use std::{fs, process::Command};

use super::member;
use crate::support::{needs, repository::root};

fn run(script: &str, endpoints: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("QUORATE_ENDPOINTS", endpoints).env("no_proxy", "*").current_dir(root());
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn three_curl_commands_lock_write_and_release() {
    needs::require!(tool("curl"), tool("jq"));
    let (_cluster, curl) = member().await;
    let page = fs::read_to_string(root().join("docs/http.md")).unwrap();
    let script = page.split("```").nth(1).unwrap().strip_prefix("sh\n").unwrap();
    run(&script.replace("localhost:7401", &curl.address), "");
    assert_eq!(curl.call("GET /v1/kv/balance").ok()["kvs"][0]["value"], "150");
    curl.call("POST /v1/locks/ledger").ok();
}

/// The worker's first endpoint accepts connections and never answers, like a paused member.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_node_worker_fails_over() {
    needs::require!(tool("curl"), probed("Node 18", "node -e 'fetch, AbortSignal.timeout(1)'"));
    let (_cluster, curl) = member().await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    run("node examples/node/worker.mjs", &format!("{},{}", silent.local_addr().unwrap(), curl.address));
    assert_eq!(curl.call("GET /v1/kv/report/page").ok()["kvs"][0]["value"], "3");
    curl.call("POST /v1/locks/locks/report").ok();
}
