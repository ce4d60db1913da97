//! Clusters whose members are connected by slow links.
//!
//! The heartbeat has its default interval. The election timeouts are longer, so that a loaded machine causes no
//! election. The simulator runs slow links with the default ones.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use quorate_client::pb::v1;
use quorate_types::{Level, Limits, NodeId};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tonic::Request;

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
};

/// The bandwidth of a link: 1 MB/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(1);

/// The size of the packets on a link, and how many of them one connection can queue.
const PACKET_BYTES: usize = 4 << 10;
const PACKETS_MAX: usize = 1024;

/// One direction of a link. All connections wait in the same queue.
#[derive(Clone)]
struct Wire {
    /// The time at which the queue is empty.
    empty_at: Arc<Mutex<Instant>>,
    bytes_total: Arc<AtomicUsize>,
}

impl Wire {
    fn new() -> Wire {
        Wire { empty_at: Arc::new(Mutex::new(Instant::now())), bytes_total: Arc::default() }
    }

    /// Queues a packet, and returns when it arrives.
    fn queue(&self, bytes: usize) -> Instant {
        self.bytes_total.fetch_add(bytes, Ordering::Relaxed);
        let mut empty_at = self.empty_at.lock().expect("no panic");
        *empty_at = Instant::now().max(*empty_at) + TIME_PER_BYTE * bytes as u32;
        *empty_at
    }

    async fn carry(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (queue, mut queued) = mpsc::channel(PACKETS_MAX);
        let sending = async move {
            let mut packet = [0; PACKET_BYTES];
            while let Ok(bytes @ 1..) = from.read(&mut packet).await
                && queue.send((self.queue(bytes), packet[..bytes].to_vec())).await.is_ok()
            {}
        };
        let delivering = async move {
            while let Some((arrival, packet)) = queued.recv().await {
                sleep_until(arrival).await;
                if to.write_all(&packet).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(sending, delivering);
    }
}

/// Starts a proxy for `target`, and returns its address.
async fn proxy(target: String, there: Wire, back: Wire) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(&target).await else { continue };
            let _ = (near.set_nodelay(true), far.set_nodelay(true));
            let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
            tokio::spawn(there.clone().carry(near_read, far_write));
            tokio::spawn(back.clone().carry(far_read, near_write));
        }
    });
    addr
}

/// Three members, of which member 1 leads. Everything that a member receives passes through one wire.
struct SlowCluster {
    cluster: Cluster,
    /// The flags with which each member dials the others.
    flags: Vec<Vec<String>>,
    term: u64,
    wires: Vec<Wire>,
}

impl SlowCluster {
    async fn start(flags: &[&str]) -> SlowCluster {
        let mut spec = Spec::stable_leader();
        spec.flags.extend(flags.iter().map(ToString::to_string));
        let mut slow = SlowCluster {
            cluster: Cluster::prepare(spec).await,
            flags: Vec::new(),
            term: 0,
            wires: Vec::new(),
        };
        let wires = [1, 2, 3].map(|id| (id, Wire::new()));
        for (from, back) in &wires {
            let mut flags = Vec::new();
            for (to, there) in wires.iter().filter(|(to, _)| to != from) {
                let addr = proxy(slow.cluster.peer_addr(*to).to_owned(), there.clone(), back.clone()).await;
                flags.push(format!("--peer-dial={to}={addr}"));
            }
            slow.flags.push(flags);
            slow.wires.push(back.clone());
            slow.launch(*from);
        }
        slow.cluster.wait_all_ready().await;
        slow.cluster.cli(&["transfer-leader", "1"]).expect(0);
        slow.cluster.wait_all_ready().await;
        slow.term = slow.term().await;
        slow
    }

    fn launch(&mut self, id: NodeId) {
        let flags: Vec<_> = self.flags[id as usize - 1].iter().map(String::as_str).collect();
        self.cluster.launch(id, &flags);
    }

    async fn term(&self) -> u64 {
        self.cluster.node(1).status().await.expect("a status").header.expect("a header").term
    }

    /// Writes `count` values of `bytes` each through the member `via`, all at once.
    async fn fill(&self, via: NodeId, count: usize, bytes: usize) {
        let (node, value) = (&self.cluster.node(via).within(SOON), &"v".repeat(bytes));
        let puts = (0..count).map(|key| async move { node.put(&format!("fill/{key}"), value).await });
        for put in join_all(puts).await {
            put.expect("a write");
        }
    }

    async fn assert_leader_stayed(&self) {
        assert_eq!(self.term().await, self.term, "there was an election");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_value_is_forwarded_stored_and_returned_while_reads_go_on() {
    let slow = SlowCluster::start(&[]).await;
    let (follower, bytes) = (slow.cluster.node(2), Limits::default().value_bytes_max);
    let writing = async {
        slow.fill(2, 1, bytes).await;
        let replace = v1::PutRequest { key: "fill/0".into(), prev_kv: true, ..v1::PutRequest::default() };
        let mut replace = Request::new(replace);
        replace.set_timeout(SOON);
        follower.kv().put(replace).await.expect("a write").into_inner().prev_kv.expect("the old pair")
    };
    // A linearizable read at the leader needs an answer to a heartbeat.
    let (reader, mut answered) = (slow.cluster.node(1).within(Duration::from_millis(500)), Vec::new());
    let reading = async {
        loop {
            answered.push(reader.get("other", Level::Linearizable).await.is_ok());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        old = writing => assert_eq!(old.value.len(), bytes),
        () = reading => {}
    }
    let failed = answered.iter().filter(|is_answered| !**is_answered).count();
    assert!(failed * 5 < answered.len(), "{failed} of {} reads failed", answered.len());
    slow.assert_leader_stayed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_forwarded_writes_do_not_delay_heartbeats() {
    let slow = SlowCluster::start(&[]).await;
    slow.fill(2, 16, 100_000).await;
    slow.assert_leader_stayed().await;
}

/// Lets member 3 miss 2 MB and catch up. `is_purged` says whether the leader must have purged those entries.
async fn catch_up(flags: &[&str], is_purged: bool) {
    let mut slow = SlowCluster::start(flags).await;
    let missed = slow.cluster.node(3).status().await.expect("a status").last_log_index + 2;
    slow.cluster.kill(3);
    slow.fill(1, 20, 100_000).await;
    eventually("the leader's log is as expected", SOON, async || {
        let first = slow.cluster.node(1).status().await.expect("a status").first_log_index;
        if (first > missed) == is_purged { Ok(()) } else { Err(format!("it begins at {first}")) }
    })
    .await;
    slow.launch(3);
    slow.cluster.wait_ready(3).await;
    assert_eq!(slow.cluster.node(3).keys("fill/").await.expect("keys").len(), 20);
    slow.assert_leader_stayed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_from_the_log() {
    catch_up(&[], false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_catches_up_from_a_snapshot() {
    catch_up(&["--snapshot-log-bytes", "1500000", "--log-entries-kept", "1"], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_resend_what_its_followers_have() {
    let slow = SlowCluster::start(&[]).await;
    slow.fill(1, 30, 100_000).await;
    slow.cluster.wait_all_ready().await;
    let carried = || slow.wires.iter().map(|wire| wire.bytes_total.load(Ordering::Relaxed)).sum::<usize>();
    let before = carried();
    slow.cluster.cli(&["transfer-leader", "2"]).expect(0);
    slow.cluster.node(2).within(SOON).put("small", "v").await.expect("a write");
    slow.cluster.wait_all_ready().await;
    assert!(carried() - before < 1_000_000, "{} bytes were sent for a small write", carried() - before);
}
