//! `examples/service.rs` as three processes. `process::replicas::example` changes their number.

use std::{path::Path, process::Command};

use quorate::ClientBuilder;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{SOON, cli::Running, eventually, http, ports};

#[test_tag::tag(long)]
#[tokio::test]
async fn the_example_recovers_from_a_full_outage_and_hands_over_on_sigterm() {
    let program = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("examples/service");
    let (dir, three) = (tempfile::tempdir().unwrap(), || [(); 3].map(|()| ports::free_addr()));
    let (addresses, clients, peers) = (three(), three(), three());
    let start = |id: usize| {
        let copy = Command::new(&program)
            .args([&addresses[id - 1], &clients[id - 1], &peers[id - 1], &peers.join(",")])
            .current_dir(&dir)
            .spawn();
        Running(copy.expect("run `cargo build --example service` first"))
    };
    let expect = async |method: &str, status: u16, text: &str| {
        eventually(text, SOON, async || match http::request(&addresses[0], method, "/keys/report").await {
            Ok(reply) if reply.0 == status && reply.1.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    let [mut first, second, third] = [1, 2, 3].map(start);
    expect("GET", 200, "3 copies run").await;
    drop((second, third));
    expect("GET", 503, "").await;
    let second = start(2);
    expect("PUT", 200, "").await;
    expect("GET", 200, "2 copies run").await;
    let _third = start(3);
    expect("GET", 200, "3 copies run").await;
    drop(second);
    expect("GET", 200, "2 copies run").await;

    let _second = start(2);
    expect("GET", 200, "3 copies run").await;
    kill_process(Pid::from_child(&first.0), Signal::TERM).unwrap();
    assert!(first.0.wait().unwrap().success(), "SIGTERM ends a copy cleanly");
    let client = ClientBuilder::new(&clients[1..]).timeout(SOON).build().unwrap();
    assert_eq!(client.get(format!("services/{}", peers[0])).await.unwrap().kv, None);
}
