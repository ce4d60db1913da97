//! An embedded member without addresses. A free port stands in for the default one.

use std::{
    fs::{self, Permissions},
    net::TcpStream,
    os::unix::{
        fs::{PermissionsExt, chown},
        process::CommandExt,
    },
    process::Command,
    sync::Arc,
};

use quorate::Config;
use quorate_common::env::Env;
use quorate_node::{Disks, Node, PeerAccess, StartCause, StartError};

use crate::{
    node_and_client::member::soon,
    support::{
        SOON,
        cli::{self, Running},
        embedded::alone,
        eventually, needs, ports,
    },
};

const OTHER_USER: u32 = 10002;

async fn start_private(config: Config) -> Result<Node, StartError> {
    let node =
        Node::start_with(PeerAccess::Private, Arc::new(Disks), Env::real(), config, Default::default())
            .await?;
    soon(node.ready()).await?;
    Ok(node)
}

#[test]
fn a_member_is_private_unless_its_program_has_chosen_a_peer_address() {
    let standalone = || Config::standalone("data");
    let of_python = Config { listen_peer: "127.0.0.1:0".into(), ..alone("data".as_ref(), "127.0.0.1:7501") };
    assert_eq!(PeerAccess::of_embedded(&standalone()), PeerAccess::Private);
    assert_eq!(PeerAccess::of_embedded(&of_python), PeerAccess::Private);

    for chosen in [
        Config { advertise_peer: "127.0.0.1:7501".into(), ..standalone() },
        Config { listen_peer: "0.0.0.0:7501".into(), ..standalone() },
        Config::replica("data", "127.0.0.1:7501", ["127.0.0.1:7501"]),
        alone("data".as_ref(), "db1:7501"),
    ] {
        assert_eq!(PeerAccess::of_embedded(&chosen), PeerAccess::Open, "{chosen:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_can_use_the_address_of_a_private_member() {
    let dir = tempfile::tempdir().unwrap();
    let peer = ports::free_addr();
    let config = alone(&dir.path().join("private"), &peer);
    let private = start_private(config.clone()).await.unwrap();

    let other = quorate::Node::start(alone(&dir.path().join("other"), &peer)).await.unwrap();
    private.shutdown().await.unwrap();
    drop(private);

    let private = start_private(config).await.unwrap();
    other.put("key", "value").await.unwrap();
    assert_eq!((private.conflict(), other.conflict()), (None, None));
    private.shutdown().await.unwrap();
    other.shutdown().await.unwrap();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn its_own_user_grows_a_private_member_which_then_acts_like_any_other() {
    let dir = tempfile::tempdir().unwrap();
    let peer = ports::free_addr();
    let config = alone(&dir.path().join("1"), &peer);
    let first = start_private(config.clone()).await.unwrap();
    assert!(TcpStream::connect(&peer).is_err());

    let joining = Config {
        data_dir: dir.path().join("2"),
        join: vec![peer],
        advertise_peer: ports::free_addr(),
        learner: true,
        default_timeout: SOON,
        shutdown_timeout: SOON,
        ..Config::default()
    };
    // A read replica forwards its writes, so each one needs the port.
    let second = soon(quorate::Node::start(joining)).await.unwrap();
    second.put("key", "before the restart").await.unwrap();
    first.shutdown().await.unwrap();
    drop(first);

    let first = start_private(config.clone()).await.unwrap();
    second.put("key", "after the restart").await.unwrap();
    first.shutdown().await.unwrap();

    // The long heartbeat leaves the peer time to call.
    let wiped = Config {
        data_dir: dir.path().join("wiped"),
        heartbeat: config.heartbeat * 30,
        election_timeout_min: config.election_timeout_min * 30,
        election_timeout_max: config.election_timeout_max * 30,
        ..config
    };
    let refused = start_private(wiped).await.err().expect("a refusal");
    assert_eq!(refused.cause(), StartCause::LostData, "{refused}");
    second.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_cannot_join_a_private_member() {
    let home = tempfile::tempdir().unwrap();
    fs::set_permissions(home.path(), Permissions::from_mode(0o755)).unwrap();
    let is_root = rustix::process::geteuid().is_root()
        && Command::new("/bin/sh").args(["-c", ":"]).uid(OTHER_USER).gid(0).status().is_ok()
        && chown(home.path(), Some(OTHER_USER), None).is_ok();
    if !needs::that("the right to act as another user (root)", is_root) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let peer = ports::free_addr();
    let private = start_private(alone(dir.path(), &peer)).await.unwrap();

    // The user may not be able to reach the build directory.
    let program = home.path().join("quorate");
    if fs::hard_link(cli::binary(), &program).is_err() {
        assert!(Command::new("cp").arg(cli::binary()).arg(&program).status().unwrap().success());
    }
    let log = home.path().join("log");
    let mut command = cli::isolated(Command::new(program));
    command.args(["serve", "--learner", "--join", &peer, "--advertise-peer", &ports::free_addr()]);
    command.args(["--advertise-client", &ports::free_addr()]);
    command.current_dir(home.path()).uid(OTHER_USER).gid(OTHER_USER).stderr(fs::File::create(&log).unwrap());
    let _stranger = Running(command.spawn().unwrap());

    eventually("the other user is kept waiting", SOON, async || {
        let log = fs::read_to_string(&log).unwrap();
        assert!(!log.contains("joined the cluster"), "{log}");
        log.contains("waiting to join the cluster").then_some(()).ok_or(log)
    })
    .await;
    assert!(TcpStream::connect(&peer).is_err());
    private.shutdown().await.unwrap();
}
