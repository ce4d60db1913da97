//! The migration from the first release, and the refusal to migrate while its members run.

use std::{
    fs::{self, File},
    process::{Command, Stdio},
};

use bytes::Bytes;
use prost::Message;
use quorate::{NodeId, node::Survivor};
use quorate_raft::wire::IdentifyReply;
use tokio::net::{TcpListener, TcpStream};

use super::{
    members::Members,
    release::{CLUSTER, Release, SLED},
    stored_data::assert_opens,
};
use crate::support::{SOON, cli, eventually, node::NodeClient};

/// Returns a cluster in which one member has published the leader's snapshot, and has not purged its log
/// yet. Also returns that member's id.
fn killed_while_installing(release: &Release) -> (Members, NodeId) {
    let members = Members::of(release, CLUSTER);
    let (lagging, snapshot) = (members.find(false), members.snapshot(members.find(true)).unwrap());
    let published = members.data_dir(lagging).join("snapshots").join(snapshot.file_name().unwrap());
    fs::copy(snapshot, published).unwrap();
    (members, lagging)
}

#[test_tag::tag(slow)]
#[test]
fn only_the_first_release_can_leave_a_snapshot_ahead_of_the_log() {
    let (members, id) = killed_while_installing(&Release::second());
    let refused = Survivor::open(&members.data_dir(id)).err().expect("a refusal");
    assert!(refused.to_string().contains("has lost entries"), "{refused}");
}

/// The migration creates the watermark's file, purges the log, and writes the watermark. Each step is atomic.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_migration_continues_after_each_of_its_steps() {
    for steps in 0..=3 {
        let (mut members, id) = killed_while_installing(&Release::first());
        if steps >= 2 {
            drop(Survivor::open(&members.data_dir(id)).unwrap());
        }
        if steps == 1 || steps == 2 {
            File::create(members.data_dir(id).join("log/wal/SYNCED")).unwrap();
        }
        assert_opens(&mut members, &Release::first(), CLUSTER).await;
        assert_eq!(members.log(id).contains("completed the installation"), steps < 2, "after {steps} steps");
    }
}

/// Starts a member again and again, and lets its writes fail beyond an offset that grows each time. `on_limit`
/// is the shell's action for the signal that such a write raises.
async fn start_with_failing_writes(members: &Members, id: NodeId, on_limit: &str) {
    let mut failures = 0;
    for sectors in [0, 1, 4, 64, 1024, 2047, 4096] {
        let (serve, mut shell) = (members.command("serve", id), cli::isolated(Command::new("sh")));
        shell.args([
            "-c",
            &format!("trap {on_limit} XFSZ; ulimit -c 0; ulimit -f {sectors}; exec \"$@\""),
            "sh",
        ]);
        shell.arg(serve.get_program()).args(serve.get_args()).env("QUORATE_HISTORY_KEPT", "0s");
        let mut child = shell.stderr(Stdio::null()).spawn().unwrap();
        let node = NodeClient::new(members.client_addr(id));
        let has_failed = eventually("the member fails or starts", SOON, async || match child.try_wait() {
            Ok(None) => node.status().await.map(|_| false).map_err(|error| error.to_string()),
            _ => Ok(true),
        });
        failures += usize::from(has_failed.await);
        child.kill().unwrap();
        child.wait().unwrap();
    }
    assert!(failures > 0, "no write has failed");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_migration_survives_a_kill_in_a_write_and_a_write_that_fails() {
    for on_limit in ["-", "''"] {
        let (mut members, id) = killed_while_installing(&Release::first());
        start_with_failing_writes(&members, id, on_limit).await;
        assert_opens(&mut members, &Release::first(), CLUSTER).await;

        let mut members = Members::of(&Release::first(), SLED);
        start_with_failing_writes(&members, 1, on_limit).await;
        assert_opens(&mut members, &Release::first(), SLED).await;
    }
}

/// Answers every call on a connection with `reply`.
async fn answer_with(reply: IdentifyReply, connection: TcpStream) -> Result<(), h2::Error> {
    let message = [&[0][..], &(reply.encoded_len() as u32).to_be_bytes(), &reply.encode_to_vec()].concat();
    let mut connection = h2::server::handshake(connection).await?;
    let mut requests = Vec::new();
    while let Some((request, mut respond)) = connection.accept().await.transpose()? {
        // Dropping a request that is still arriving would reset its stream.
        requests.push(request);
        let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
        let mut body = respond.send_response(head, false)?;
        body.send_data(Bytes::from(message.clone()), false)?;
        let status = (http::HeaderName::from_static("grpc-status"), http::HeaderValue::from(0));
        body.send_trailers([status].into_iter().collect())?;
    }
    Ok(())
}

fn cluster_id(members: &Members) -> u64 {
    let identity = fs::read_to_string(members.data_dir(1).join("identity.toml")).unwrap();
    identity.lines().find_map(|line| line.strip_prefix("cluster_id = ")).unwrap().parse().unwrap()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_not_migrated_while_another_runs_the_first_release() {
    let members = Members::of(&Release::first(), CLUSTER);
    let listener = TcpListener::bind(members.peer_addr(2)).await.unwrap();
    // The first release reports no log format.
    let reply = IdentifyReply {
        member_id: 2,
        cluster_id: cluster_id(&members),
        initialized: true,
        ..Default::default()
    };
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(answer_with(reply.to_owned(), connection));
        }
    });
    let refused = cli::finish(members.command("serve", 1));
    assert!(refused.stderr.contains("member 2 runs the first release"), "{refused:?}");
    assert!(!members.data_dir(1).join("log/wal/SYNCED").exists(), "the first release would refuse this file");
}
