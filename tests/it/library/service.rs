//! `examples/service.rs` as three processes. `process::replicas::example` changes their number.

use std::{path::Path, process::Command};

use crate::support::{SOON, cli::Running, eventually, http, ports};

#[tokio::test]
async fn the_example_recovers_from_a_full_outage() {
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
    let [_first, second, third] = [1, 2, 3].map(start);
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
}
