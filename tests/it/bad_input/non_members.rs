//! Garbage and idle connections on both ports, and peer calls meant for another cluster or member.

use std::time::Duration;

use futures::stream;
use quorate_raft::wire::{self as internal, peer_client::PeerClient};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Code, Request};

use super::{assert_serving, one_member};
use crate::support::{SOON, cluster::Cluster, eventually};

/// Number of idle connections per port.
const IDLE_CONNECTIONS: usize = 100;

/// Sends bytes to a port, and waits briefly for an answer.
async fn send_bytes(addr: &str, bytes: &[u8]) {
    let mut stream = TcpStream::connect(addr).await.expect("a connection");
    // The member may close the connection at any time.
    let _ = stream.write_all(bytes).await;
    let mut answer = Vec::new();
    let _ = tokio::time::timeout(Duration::from_millis(300), stream.read_to_end(&mut answer)).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_either_port_does_not_stop_the_member() {
    let cluster = one_member().await;
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let noise: Vec<u8> = (0..100_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let broken_frame = [&preface[..], &[0xff; 64]].concat();
    for addr in [cluster.client_addr(1), cluster.peer_addr(1)] {
        for bytes in [&noise[..], b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", &preface[..10], &broken_frame, b""] {
            send_bytes(addr, bytes).await;
        }
    }
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_do_not_block_other_clients() {
    let cluster = one_member().await;
    let mut idle = Vec::new();
    for addr in [cluster.client_addr(1), cluster.peer_addr(1)] {
        for _ in 0..IDLE_CONNECTIONS {
            idle.push(TcpStream::connect(addr).await.expect("a connection"));
        }
    }
    assert_serving(&cluster).await;
}

/// Requests a vote in a much later term. The call goes to member 1, but its metadata addresses it to member
/// `to` of cluster `cluster_id`.
async fn ask_for_vote(
    cluster: &Cluster,
    cluster_id: u64,
    to: u64,
) -> Result<internal::VoteReply, tonic::Status> {
    let addr = format!("http://{}", cluster.peer_addr(1));
    let mut peer = PeerClient::connect(addr).await.expect("a connection");
    let vote = internal::Vote { term: 1_000_000, node_id: 2, committed: false };
    let last = internal::LogId { term: 1_000_000, index: 1_000_000 };
    let mut request =
        Request::new(internal::VoteRequest { vote: Some(vote), last: Some(last), leadership_transfer: true });
    for (name, value) in [("quorate-cluster-id", cluster_id), ("quorate-from", 2), ("quorate-to", to)] {
        request.metadata_mut().insert(name, value.to_string().parse().expect("digits"));
    }
    request.metadata_mut().insert("quorate-dialled", cluster.peer_addr(1).parse().expect("an address"));
    peer.vote(request).await.map(tonic::Response::into_inner)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn peer_calls_for_another_cluster_or_member_are_refused() {
    let cluster = one_member().await;
    let header = cluster.node(1).status().await.expect("a status").header.expect("a header");
    for (cluster_id, to) in [(header.cluster_id ^ 1, 1), (header.cluster_id, 2)] {
        let refused = ask_for_vote(&cluster, cluster_id, to).await.expect_err("another cluster or member");
        assert_ne!(refused.code(), Code::Unknown, "{refused:?}");
        assert!(!refused.message().is_empty(), "{refused:?}");
    }
    let mut bare =
        PeerClient::connect(format!("http://{}", cluster.peer_addr(1))).await.expect("a connection");
    let append = stream::iter([internal::AppendRequest::default()]);
    bare.append(append).await.expect_err("a call without ids");
    let refusal = "refused a call at the peer port";
    // Log lines are written by a background thread, so wait for them.
    let log = eventually("the refusals are logged", SOON, async || {
        let log = cluster.log(1);
        if log.matches(refusal).count() >= 2 { Ok(log) } else { Err(log) }
    })
    .await;
    let lines: Vec<_> = log.lines().filter(|line| line.contains(refusal)).collect();
    let sender = "\"from\":2";
    assert!(
        lines.len() == 2 && lines[0].contains(sender) && !lines[1].contains(sender),
        "three refused calls from two callers must be logged once per caller: {lines:?}"
    );
    assert_serving(&cluster).await;
    let after = cluster.node(1).status().await.expect("a status").header.expect("a header");
    assert_eq!(after.term, header.term, "a refused call raised the term");
}
