//! Authentication is not enabled while a peer port bypasses it.
//!
//! The members advertise loopback addresses, and an open one listens on all addresses.

use std::{path::Path, process::Command};

use quorate::{
    AuthApi, AuthChange, CallOptions, Client, Config, MemberChange, NewMember, Node, NodeId, Refusal,
};
use quorate_commands::exit_code;
use quorate_lab::torture::cluster::Certificates;
use serde_json::json;

use super::wire::Caller;
use crate::support::{
    SOON,
    cli::{self, Done},
    cluster::{Cluster, Spec},
    eventually, ports,
};

pub const TRUSTED: &str = "--peer-network-trusted";

/// The address on which a member with an open peer port listens.
pub fn open_addr(cluster: &Cluster, id: NodeId) -> String {
    cluster.peer_addr(id).replace("127.0.0.1", "0.0.0.0")
}

/// Starts a stopped member of `program` with an open peer port.
pub fn launch_open(cluster: &mut Cluster, id: NodeId, program: &Path, flags: &[&str]) {
    let mut command = cli::isolated(Command::new(program));
    command.args(cluster.serve_command(id, flags).get_args());
    command.args(["--listen-peer", &open_addr(cluster, id)]);
    cluster.spawn(id, command);
}

/// Runs a command of `program` through one member, with the credentials of root.
pub fn run_as_root(program: &Path, cluster: &Cluster, id: NodeId, line: &str) -> Done {
    let mut command = cli::isolated(Command::new(program));
    command.args(["--endpoints", cluster.client_addr(id), "--timeout=30s", "--user=root"]);
    command.args(line.split(' ')).env("QUORATE_PASSWORD", "r").env("QUORATE_NEW_PASSWORD", "r");
    cli::finish(command)
}

pub fn run(cluster: &Cluster, id: NodeId, line: &str) -> Done {
    run_as_root(&cli::binary(), cluster, id, line)
}

/// Waits until `health` succeeds. Unlike [`Cluster::wait_all_ready`], this works while authentication is on.
pub async fn wait_until_healthy(cluster: &Cluster) {
    eventually("the cluster is healthy", SOON, async || {
        let health = run(cluster, 1, "health");
        if health.code == Some(0) { Ok(()) } else { Err(format!("{health:?}")) }
    })
    .await;
}

/// Gives a sole member a peer that never starts.
pub async fn add_absent_learner(node: &Node) {
    let learner = NewMember { peer_addr: ports::free_addr(), is_replica: true, ..NewMember::default() };
    node.ready().await.unwrap();
    node.change_members(MemberChange::Add(learner), false, CallOptions::default()).await.unwrap();
}

/// Starts three members and adds the user root. The members in `open` have an open peer port and these flags.
async fn start(open: &[NodeId], flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(Spec::stable_leader()).await;
    for id in open {
        launch_open(&mut cluster, *id, &cli::binary(), flags);
    }
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
    run(&cluster, 1, "user add root --role root").expect(0);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn every_api_of_every_member_refuses_before_the_log_if_one_member_is_open() {
    let cluster = start(&[3], &[]).await;
    let leader = cluster.leader().await;
    let log_end = || run(&cluster, leader, "status -o json").expect(0).json()[0]["last_log_index"].clone();
    let culprit = format!("member 3 uses {}", open_addr(&cluster, 3));

    let end_before = log_end();
    for id in cluster.ids() {
        let caller = Caller::anonymous(cluster.client_addr(id));
        let of_etcd = caller.call("AuthEnable", json!({})).await;
        assert!(of_etcd.mentions("FailedPrecondition"), "{of_etcd:?}");

        let of_gateway = caller.post("/v3/auth/enable", "AuthEnable", json!({})).await;
        let native = caller.call("Auth.Change", json!({ "set_enabled": true })).await;
        for answer in [of_etcd, of_gateway, native] {
            let parts = [&culprit, "peer_tls_cert", "peer_network_trusted"];
            assert!(parts.iter().all(|part| answer.mentions(part)), "{answer:?}");
        }
    }
    assert_eq!(log_end(), end_before);

    let refused = run(&cluster, 1, "auth enable -o json").expect(2).json();
    assert_eq!(refused["error"]["reason"], "peer_port_open");
    assert_eq!(run(&cluster, 1, "health -o json").expect(0).json()["warnings"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_open_member_must_declare_the_network_trusted() {
    let mut cluster = start(&[1, 2], &[TRUSTED]).await;
    cluster.stop(3);
    launch_open(&mut cluster, 3, &cli::binary(), &[]);
    cluster.wait_all_ready().await;
    assert!(run(&cluster, 1, "auth enable").expect(2).stderr.contains("member 3 uses"));

    cluster.stop(3);
    launch_open(&mut cluster, 3, &cli::binary(), &[TRUSTED]);
    cluster.wait_all_ready().await;
    run(&cluster, 1, "auth enable").expect(0);
    assert_eq!(run(&cluster, 1, "health").expect(0).stdout, "healthy: 3 of 3 members are ready\n");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_hangs_or_is_down_does_not_block_it_and_stops_when_it_learns_of_it() {
    let mut cluster = start(&[3], &[]).await;

    cluster.pause(3);
    cluster.leader_other_than(3).await;
    let client = Client::connect([cluster.client_addr(1)]).unwrap();
    client.change_auth(AuthChange::Enable, CallOptions::default()).await.expect("within the default timeout");
    run(&cluster, 1, "auth disable").expect(0);

    cluster.kill(3);
    run(&cluster, 2, "auth enable").expect(0);

    // The open member stops at the entry, and then refuses to start.
    for code in [exit_code::FAILED, exit_code::USAGE] {
        launch_open(&mut cluster, 3, &cli::binary(), &[]);
        assert_eq!(cluster.wait_exit(3), Some(code.into()), "{}", cluster.log(3));
        assert!(cluster.log(3).contains(&format!("member 3 uses {}", open_addr(&cluster, 3))));
    }

    // On loopback it runs, but `health` names an address beyond loopback that it dials.
    let dial = format!("1={}", open_addr(&cluster, 1));
    cluster.launch(3, &["--peer-dial", &dial]);
    wait_until_healthy(&cluster).await;
    run(&cluster, 3, "auth enable").expect(0);

    let health = run(&cluster, 1, "health").expect(0).stdout;
    let start =
        format!("healthy: 3 of 3 members are ready\nwarning: member 3 uses {}", open_addr(&cluster, 1));
    assert!(health.starts_with(&start) && health.lines().count() == 2, "{health}");
    let health = run(&cluster, 1, "health -o json").expect(0).json();
    assert!(health["healthy"] == true && health["warnings"][0].is_string(), "{health}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_member_needs_loopback_certificates_or_trust() {
    let dir = tempfile::tempdir().unwrap();
    let certs = dir.path().join("certs");
    Certificates::create(&cli::binary(), certs.clone()).unwrap();
    let local =
        |name| Config { listen_peer: ports::free_addr(), ..Config::standalone(dir.path().join(name)) };
    let open = |name| Config { listen_peer: "0.0.0.0:0".into(), ..local(name) };
    let [peer_tls_ca, peer_tls_cert, peer_tls_key] =
        ["ca.pem", "127.0.0.1.pem", "127.0.0.1-key.pem"].map(|name| certs.join(name));

    for (config, has_peer, expected) in [
        (open("open"), true, Some(Refusal::PeerPortOpen)),
        (open("sole"), false, None),
        (local("local"), true, None),
        (Config { peer_network_trusted: true, ..open("trusted") }, true, None),
        (Config { peer_tls_ca, peer_tls_cert, peer_tls_key, ..open("tls") }, true, None),
    ] {
        let node = Node::start(config).await.unwrap();
        if has_peer {
            add_absent_learner(&node).await;
        }

        let change = |change| node.change_auth(change, CallOptions::default());
        change(AuthChange::AddUser { user: "root".into(), password: None }).await.unwrap();
        change(AuthChange::GrantRole { user: "root".into(), role: "root".into() }).await.unwrap();

        assert_eq!(change(AuthChange::Enable).await.err().map(|error| error.refusal()), expected.map(Some));
        assert_eq!(node.auth_status(CallOptions::default()).await.unwrap().enabled, expected.is_none());
        assert_eq!(node.status().await.open_peer_port, None);
        node.shutdown().await.unwrap();
    }
}
