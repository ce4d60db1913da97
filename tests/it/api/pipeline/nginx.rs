//! Tests the Rust client behind nginx's gRPC proxy, with its default limits.

use std::{fs, process::Command};

use quorate_client::ClientBuilder;

use crate::support::{
    SOON,
    cli::Running,
    cluster::{Cluster, Spec},
    eventually, needs,
    ports::free_addr,
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn small_writes_never_add_up_to_the_limit_for_one_request() {
    needs::require!(tool("nginx"));
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;

    let (dir, proxy) = (tempfile::tempdir().expect("a directory"), free_addr());
    let temp_paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
    let server =
        format!("server {{ listen {proxy} http2; location / {{ grpc_pass {}; }} }}", cluster.client_addr(1));
    let http = format!("http {{ access_log off; {} {server} }}", temp_paths.concat());
    let config = format!("daemon off; master_process off; pid nginx.pid; events {{}} {http}");
    fs::write(dir.path().join("nginx.conf"), config).expect("a config file");

    let mut nginx = Command::new("nginx");
    nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path());
    let _nginx = Running(nginx.spawn().expect("nginx starts"));

    // Without sessions, the client cannot hide a broken stream by retrying. It must not find the member's own address.
    let client = ClientBuilder::new([proxy]).sessions(false).confined().build().expect("a client");
    eventually("nginx serves", SOON, async || client.get("k").await.map_err(|error| error.to_string())).await;

    for _ in 0..200 {
        client.put("k", vec![0; 15 << 10]).await.expect("written");
    }
}
