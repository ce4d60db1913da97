//! The port for probes.

use quorate::{Config, Node};
use tokio::net::TcpStream;

use super::page::Page;
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, http, ports,
};

async fn wait_for_code(address: &str, path: &str, expected: u16) -> String {
    eventually(&format!("{path} answers {expected}"), SOON, async || {
        match http::request(address, "GET", path).await {
            Ok((code, text)) if code == expected => Ok(text),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_waits_for_its_peers_is_live_and_not_ready() {
    let (mut cluster, probes) = (Cluster::prepare(Spec::default()).await, ports::free_addr());
    cluster.launch(1, &["--listen-probes", &probes]);
    wait_for_code(&probes, "/livez", 200).await;
    assert!(wait_for_code(&probes, "/readyz", 503).await.contains("waiting for its peers"));
    assert!(wait_for_code(&probes, "/health", 503).await.contains(r#""health":"false""#));
    assert_eq!(Page::scrape(&probes).await.values("etcd_server_has_leader", &[]), [0.0]);

    cluster.launch_all(&[]);
    wait_for_code(&probes, "/readyz", 200).await;
    wait_for_code(&probes, "/health", 200).await;
    assert_eq!(Page::scrape(&probes).await.values("quorate_keys", &[]), [0.0]);
    assert_eq!(http::gateway(&probes, "kv/range", r#"{"key":"YQ=="}"#).await.unwrap().0, 404);
    let refused = cli::run(&["--endpoints", &probes, "--timeout", "5s", "put", "key", "value"]);
    assert!(refused.stderr.contains("does not serve Quorate's client API"), "{refused:?}");
    assert_eq!(Page::scrape(&probes).await.sum("grpc_server_started_total", &["\"Put\""]), 0.0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_embedded_server_opens_the_port_and_idle_connections_do_not_block_it() {
    let (dir, any_port) = (tempfile::tempdir().unwrap(), || "127.0.0.1:0".to_owned());
    let config = Config {
        listen_peer: any_port(),
        listen_client: any_port(),
        listen_probes: any_port(),
        ..Config::standalone(dir.path())
    };
    let node = Node::start(config).await.unwrap();
    let server = node.serve().await.unwrap();
    let probes = server.probes_addr().expect("a port for probes").to_string();
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(&probes).await.unwrap());
    }
    wait_for_code(&probes, "/readyz", 200).await;
    server.shutdown().await.unwrap();
}

#[test_tag::tag(slow)]
#[test]
fn unusable_settings_are_refused_with_the_remedy() {
    let cases = [
        (["--listen-probes", "7601"], "as in 127.0.0.1:7601"),
        (["--listen-probes", "https://127.0.0.1:7601"], "has no TLS"),
        (["--listen-probes", "127.0.0.1:7401"], "is the port for clients"),
        (["--otlp-endpoint", "https://127.0.0.1:4317"], "without TLS"),
        (["--otlp-sample-rate", "5"], "from 0 to 1"),
        (["--otlp-sample-rate", "0.5"], "without otlp_endpoint"),
    ];
    let dir = tempfile::tempdir().unwrap();
    for ([flag, value], remedy) in cases {
        let done = cli::run(&["serve", "--data-dir", dir.path().to_str().unwrap(), flag, value]).expect(2);
        assert!(done.stderr.contains(remedy), "{}", done.stderr);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_occupied_port_is_named() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let occupied = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    let done = cli::finish(cluster.serve_command(1, &["--listen-probes", &address])).expect(3);
    let expected = format!("cannot listen for probes on {address} (listen_probes)");
    assert!(done.stderr.contains(&expected), "{}", done.stderr);
}
