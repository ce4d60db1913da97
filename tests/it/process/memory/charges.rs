//! Each connection, call, watch and waiter is charged at least the memory that it takes in a member.

use std::{fs, sync::Arc};

use quorate::{Level, Range, TlsFiles};
use quorate_api::charges::{JSON_BYTES, OBSERVER_BYTES, PIPELINE_BYTES, WAITER_BYTES, WATCH_STREAM_BYTES};
use quorate_client::pb::v1::{self, kv_client::KvClient};
use quorate_common::{
    env::{Net, Tcp},
    tls::TlsNet,
};
use quorate_transport::{CALL_BYTES, connection_bytes};
use tokio::task::JoinSet;

use super::{
    lasting::{Caller, Lasting, Link, grant_leases},
    *,
};
use crate::support::{
    cli,
    cluster::{Cluster, Spec},
    eventually,
    node::NodeClient,
};

/// Things are opened in small batches, so that the member's peak is not much above what it keeps.
const BATCH: usize = 10;

/// The heap is measured after each round of this many things. A round below the median counts, because the heap also grows in
/// steps that have other causes, such as a new thread.
const ROUND: usize = 50;
const ROUNDS: usize = 9;

/// The charge for a watch, according to `docs/sizing.md`.
const WATCH_BYTES: usize = 2 << 10;

/// The charges for a waiter's key, claim and lease.
const ENTRY_BYTES: usize = 1 << 10;

/// Starts a member whose caches and allocator keep little memory.
async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::without_timeouts() }).await;
    let caches = ["--entry-cache-bytes", "16KiB", "--engine-cache-bytes", "1MiB"];
    let mut command = cluster.serve_command(1, &[&caches, flags].concat());
    command.env("MIMALLOC_PURGE_DELAY", "0");
    cluster.spawn(1, command);
    cluster
}

fn heap_bytes(cluster: &Cluster) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.pid(1))).unwrap();
    let kib = status.split_once("RssAnon:").unwrap().1.split_whitespace().next().unwrap();
    kib.parse::<usize>().unwrap() << 10
}

/// Calls `open` with the number of things that must exist afterwards, and compares the size of one thing with `charge`.
async fn expect_charged(cluster: &Cluster, thing: &str, charge: usize, mut open: impl AsyncFnMut(usize)) {
    let mut sizes = Vec::new();
    for round in 0..ROUNDS {
        let before = heap_bytes(cluster);
        for opened in (BATCH..=ROUND).step_by(BATCH) {
            open(round * ROUND + opened).await;
        }
        sizes.push(heap_bytes(cluster).saturating_sub(before) / ROUND);
    }

    sizes.sort();
    let size = sizes[ROUNDS / 3];
    println!("{thing} takes {size} bytes, and is charged {charge}");
    assert!(size <= charge, "{thing} is charged only {charge} bytes, but takes {sizes:?}");
}

/// Returns the charge for a call and its watches.
fn charge_of(call: Lasting) -> usize {
    use Lasting::*;
    let (bytes, watches) = match call {
        Read | KeepAlive | EtcdKeepAlive => (0, 0),
        Pipeline => (PIPELINE_BYTES, 0),
        Watch | EtcdWatch | HttpPoll | GatewayWatch => (WATCH_STREAM_BYTES, 1),
        Observe | EtcdObserve => (OBSERVER_BYTES, 1),
        Acquire | Campaign | EtcdLock | EtcdCampaign | HttpLock | GatewayLock => {
            (WAITER_BYTES + ENTRY_BYTES, 2)
        }
    };
    CALL_BYTES + bytes + watches * WATCH_BYTES
}

/// How the measured calls reach the member.
#[derive(Clone, Copy, Debug)]
enum Protocol {
    Grpc,
    JsonOverHttp1,
    JsonOverHttp2,
}

async fn expect_call_charged(call: Lasting, protocol: Protocol) {
    let cluster = start(&[]).await;
    cluster.wait_ready(1).await;
    let node = cluster.node(1).within(SOON);
    let channel = node.channel();
    grant_leases(&channel, ROUNDS * ROUND).await;

    let charge = charge_of(call);
    let (link, charge) = match protocol {
        Protocol::Grpc => (Link::Http2(channel), charge),
        Protocol::JsonOverHttp1 => {
            (Link::Http1(cluster.client_addr(1).to_owned()), charge + connection_bytes(false))
        }
        Protocol::JsonOverHttp2 => (Link::Http2(channel), charge + JSON_BYTES),
    };

    let mut calls = JoinSet::new();
    let open = async |count: usize| {
        for lease in calls.len() + 1..=count {
            calls.spawn(call.run(link.clone(), Caller { name: "name", lease: lease as LeaseId }));
        }

        await_calls(&node, call, count).await;
    };
    expect_charged(&cluster, &format!("{call:?} as {protocol:?}"), charge, open).await;

    // Only the call that has got the lock ends.
    while let Some(ended) = calls.try_join_next() {
        ended.unwrap().unwrap();
    }
    assert!(calls.len() >= ROUNDS * ROUND - 1, "only {} calls are open", calls.len());
}

/// Waits until the member has about `count` calls. Its metrics could tell, but their page would disturb the heap.
async fn await_calls(node: &NodeClient, call: Lasting, count: usize) {
    let open = async || {
        if call.is_waiter() {
            let queue = Range { count_only: true, ..Range::new(KeyRange::prefix("name/")) };
            return node.range(queue, Level::Eventual).await.unwrap().result.count as usize;
        }

        let status = node.status().await.unwrap();
        (status.client_bytes as usize / CALL_BYTES).max(status.client_connections as usize)
    };

    eventually("the calls are open", SOON, async || match open().await {
        open if open + 1 >= count => Ok(()),
        open => Err(format!("{open} of {count}")),
    })
    .await;
}

/// Each connection reads a value that fills the buffers of the HTTP/2 and TLS libraries.
async fn expect_connection_charged(cluster: &Cluster, net: Arc<dyn Net>, has_tls: bool) {
    let connect = || KvClient::new(net.clone().channel(cluster.client_addr(1)).unwrap());
    let put = v1::PutRequest { key: "key".into(), value: vec![1; 20_000].into(), ..Default::default() };
    eventually("a put", SOON, async || connect().put(put.clone()).await.map_err(|it| it.to_string())).await;

    let query = Range::new(KeyRange::prefix("k")).into();
    let consistency = quorate::Consistency::from(Level::Eventual).into();
    let range = v1::RangeRequest { query: Some(query), consistency: Some(consistency) };

    let mut connections = Vec::new();
    let open = async |count: usize| {
        while connections.len() < count {
            let mut connection = connect();
            connection.range(range.clone()).await.unwrap();
            connections.push(connection);
        }
    };
    expect_charged(cluster, "a connection", connection_bytes(has_tls), open).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_connection() {
    expect_connection_charged(&start(&[]).await, Arc::new(Tcp), false).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_with_tls() {
    let certs = tempfile::tempdir().unwrap();
    let dir = certs.path().to_str().unwrap();
    for arguments in [&["ca"][..], &["member", "127.0.0.1"], &["client", "alice"]] {
        cli::run(&[&["cert"], arguments, &["--dir", dir]].concat()).expect(0);
    }

    let flags = [("client-ca", "ca"), ("cert", "127.0.0.1"), ("key", "127.0.0.1-key")]
        .map(|(option, file)| format!("--tls-{option}={dir}/{file}.pem"));
    let cluster = start(&flags.each_ref().map(String::as_str)).await;

    let [ca, cert, key] = ["ca.pem", "alice.pem", "alice-key.pem"].map(|file| certs.path().join(file));
    let net = TlsNet::new(Arc::new(Tcp), TlsFiles { ca, cert, key }).unwrap();
    expect_connection_charged(&cluster, Arc::new(net), true).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn calls_and_streams_of_requests() {
    for call in [Lasting::Read, Lasting::KeepAlive, Lasting::EtcdKeepAlive, Lasting::Pipeline] {
        expect_call_charged(call, Protocol::Grpc).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn watches_and_observers() {
    for call in [Lasting::Watch, Lasting::EtcdWatch, Lasting::Observe, Lasting::EtcdObserve] {
        expect_call_charged(call, Protocol::Grpc).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn waiters() {
    for call in [Lasting::Acquire, Lasting::Campaign, Lasting::EtcdLock, Lasting::EtcdCampaign] {
        expect_call_charged(call, Protocol::Grpc).await;
    }
}

const JSON_CALLS: [Lasting; 4] =
    [Lasting::HttpLock, Lasting::HttpPoll, Lasting::GatewayLock, Lasting::GatewayWatch];

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn json_requests_over_http1() {
    for call in JSON_CALLS {
        expect_call_charged(call, Protocol::JsonOverHttp1).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn json_requests_over_http2() {
    for call in JSON_CALLS {
        expect_call_charged(call, Protocol::JsonOverHttp2).await;
    }
}
