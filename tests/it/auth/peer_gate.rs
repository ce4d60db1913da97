//! A member that requires credentials of its clients never serves a peer port that would bypass them.

use std::{
    io::Read,
    net::TcpStream,
    path::{Path, PathBuf},
};

use quorate::{AuthApi, AuthChange, CallOptions, Config, MemberAddr, Node, StartCause};
use quorate_lab::torture::cluster::Certificates;

use super::peer_ports::{TRUSTED, launch_open, open_addr, run, wait_until_healthy};
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    embedded, eventually, ports,
};

async fn wait_for_port(address: &str, is_open: bool) {
    eventually("the peer port opens or closes", SOON, async || {
        let connected = TcpStream::connect(address);
        if connected.is_ok() == is_open { Ok(()) } else { Err(format!("{connected:?}")) }
    })
    .await;
}

fn assert_names_the_remedies(text: &str) {
    for part in ["peer_tls_cert", "peer_network_trusted", "one member at a time"] {
        assert!(text.contains(part), "{text}");
    }
}

/// Starts one member with the user root. Its peer port is bound to all addresses if `is_open`.
async fn start_sole(is_open: bool) -> Cluster {
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::stable_leader() }).await;
    if is_open {
        launch_open(&mut cluster, 1, &cli::binary(), &[]);
    }
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;

    run(&cluster, 1, "user add root --role root").expect(0);
    cluster
}

fn add_member(cluster: &Cluster, peer: &str, client: &str) -> cli::Done {
    run(cluster, 1, &format!("member add --learner {peer},{client}"))
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_sole_member_closes_its_port_while_it_requires_a_login() {
    let mut cluster = start_sole(true).await;
    let peer = cluster.peer_addr(1).to_owned();
    assert!(cluster.log(1).contains(&format!(r#""peers":"{}""#, open_addr(&cluster, 1))));

    // A connection that was opened in time must not outlast the port.
    let mut early = TcpStream::connect(&peer).unwrap();
    early.set_read_timeout(Some(SOON / 10)).unwrap();
    run(&cluster, 1, "auth enable").expect(0);
    wait_for_port(&peer, false).await;
    early.read_to_end(&mut Vec::new()).expect("the member closes the connection");
    run(&cluster, 1, "put secret v").expect(0);

    cluster.kill(1);
    launch_open(&mut cluster, 1, &cli::binary(), &[]);
    wait_until_healthy(&cluster).await;
    assert!(TcpStream::connect(&peer).is_err());
    assert!(cluster.log(1).contains(r#""peers":"closed""#));
    assert_eq!(run(&cluster, 1, "health").expect(0).stdout.lines().count(), 1, "nothing needs a warning");

    run(&cluster, 1, "auth disable").expect(0);
    wait_for_port(&peer, true).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_added_to_one_that_would_then_have_to_stop() {
    let mut cluster = start_sole(true).await;
    run(&cluster, 1, "auth enable").expect(0);
    let (peer, client) = (ports::free_addr(), ports::free_addr());

    assert_names_the_remedies(&add_member(&cluster, &peer, &client).expect(2).stderr);
    assert!(!run(&cluster, 1, "members").expect(0).stdout.contains(&peer));

    cluster.stop(1);
    launch_open(&mut cluster, 1, &cli::binary(), &[TRUSTED]);
    wait_until_healthy(&cluster).await;
    add_member(&cluster, &peer, &client).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn on_loopback_the_port_is_open_while_root_has_added_a_member() {
    let mut cluster = start_sole(false).await;
    let peer = cluster.peer_addr(1).to_owned();
    run(&cluster, 1, "auth enable").expect(0);
    run(&cluster, 1, "put secret v").expect(0);
    wait_for_port(&peer, false).await;

    assert_names_the_remedies(&add_member(&cluster, "db2.invalid:7501", "db2.invalid:7401").expect(2).stderr);
    cluster.prepare_joining(2, 1, &["--learner"]);
    add_member(&cluster, cluster.peer_addr(2), cluster.client_addr(2)).expect(0);
    cluster.launch(2, &[]);
    eventually("the new member serves", SOON, async || {
        let read = run(&cluster, 2, "get secret --route 2");
        if read.stdout == "v\n" { Ok(()) } else { Err(format!("{read:?}")) }
    })
    .await;

    // The removed member must still learn of its removal, but a stranger must not use that time to join.
    run(&cluster, 1, "member remove 2").expect(0);
    cluster.launch_joining(3, 1, &["--learner"]);
    assert_eq!(cluster.wait_exit(2), Some(4));
    wait_for_port(&peer, false).await;
    assert!(!cluster.log(3).contains("joined the cluster"), "{}", cluster.log(3));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_a_login_is_restored_only_for_a_member_that_can_start() {
    let source = start_sole(false).await;
    let dir = tempfile::tempdir().unwrap();
    let save = |name: &str| {
        let backup = dir.path().join(name);
        run(&source, 1, &format!("backup save {}", backup.display())).expect(0);
        backup
    };
    let plain = save("plain");
    run(&source, 1, "auth enable").expect(0);
    let protected = save("protected");

    for (backup, members, is_open, flags, code) in [
        (&protected, 3, true, &[][..], 2),
        (&protected, 3, true, &[TRUSTED], 0),
        (&protected, 3, false, &[], 0),
        (&protected, 1, true, &[], 0),
        (&plain, 3, true, &[], 0),
    ] {
        let target = Cluster::prepare(Spec { members, ..Spec::default() }).await;
        let listen = if is_open { open_addr(&target, 1) } else { target.peer_addr(1).to_owned() };

        let restored = target.restore_with(1, backup, &[&["--listen-peer", &listen], flags].concat());
        let restored = restored.expect(code);
        if code != 0 {
            assert_names_the_remedies(&restored.stderr);
            assert!(!target.data_dir(1).join("identity.toml").exists());
        }
    }
}

/// Returns the settings of a member that listens for peers on all addresses.
fn open_member(dir: &Path, peer: &str) -> Config {
    Config { listen_peer: peer.replace("127.0.0.1", "0.0.0.0"), ..embedded::alone(dir, peer) }
}

fn requiring_certificates(certs: &Path, config: Config) -> Config {
    let [tls_client_ca, tls_cert, tls_key]: [PathBuf; 3] =
        ["ca.pem", "127.0.0.1.pem", "127.0.0.1-key.pem"].map(|name| certs.join(name));
    Config { tls_client_ca, tls_cert, tls_key, ..config }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_that_requires_certificates_starts_only_if_it_is_sole() {
    let dir = tempfile::tempdir().unwrap();
    let certs = dir.path().join("certs");
    Certificates::create(&cli::binary(), certs.clone()).unwrap();

    let (peer, other) = (ports::free_addr(), ports::free_addr());
    let sole = |name| requiring_certificates(&certs, open_member(&dir.path().join(name), &peer));
    let unlisted = |name| Config { id: 0, members: [].into(), advertise_peer: peer.clone(), ..sole(name) };
    let mut founder = sole("founder");
    founder.members.insert(2, MemberAddr { peer: other.clone(), client: String::new() });

    for config in [
        founder,
        Config { join: vec![other.clone()], ..unlisted("joiner") },
        Config { peers: vec![peer.clone(), other], ..unlisted("replica") },
    ] {
        let refused = Node::start(config).await.expect_err("a refusal");
        assert!(matches!(&refused, quorate::Error::Start(start) if start.cause() == StartCause::Settings));
        assert_names_the_remedies(&refused.to_string());
    }

    for config in [sole("sole"), Config { peers: vec![peer.clone()], ..unlisted("sole replica") }] {
        let node = Node::start(config).await.unwrap();
        node.put("k", "v").timeout(SOON).await.unwrap();
        wait_for_port(&peer, false).await;
        node.shutdown().await.unwrap();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_member_fails_when_a_snapshot_shows_that_logins_are_required() {
    let dir = tempfile::tempdir().unwrap();
    let peer = ports::free_addr();
    let config = embedded::alone(&dir.path().join("1"), &peer);
    let config =
        Config { peer_network_trusted: true, snapshot_log_bytes: 1 << 10, log_entries_kept: 2, ..config };

    let first = Node::start(config).await.unwrap();
    for change in [
        AuthChange::AddUser { user: "root".into(), password: None },
        AuthChange::GrantRole { user: "root".into(), role: "root".into() },
        AuthChange::Enable,
    ] {
        first.change_auth(change, CallOptions::default()).await.unwrap();
    }
    let enabled_at = first.put("secret", "v").await.unwrap().header.revision;
    eventually("the log is purged", SOON, async || {
        first.put("filler", vec![b'f'; 1 << 10]).await.unwrap();
        let start = first.status().await.first_log_index;
        if start > enabled_at + 10 { Ok(()) } else { Err(format!("it begins at {start}")) }
    })
    .await;

    let second = open_member(&dir.path().join("2"), &ports::free_addr());
    let advertise_peer = second.advertised().peer;
    let second =
        Config { id: 0, members: [].into(), advertise_peer, join: vec![peer], learner: true, ..second };
    let joined = Node::start(second.clone()).await.unwrap();
    assert_names_the_remedies(&tokio::time::timeout(SOON, joined.failed()).await.unwrap());
    let _ = joined.shutdown().await;
    drop(joined);

    assert_names_the_remedies(&Node::start(second.clone()).await.expect_err("a refusal").to_string());

    let trusted = Node::start(Config { peer_network_trusted: true, ..second }).await.unwrap();
    assert!(trusted.get("secret").timeout(SOON).await.unwrap().kv.is_some());
    trusted.shutdown().await.unwrap();
    first.shutdown().await.unwrap();
}
