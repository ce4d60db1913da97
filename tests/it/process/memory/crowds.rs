//! A member refuses the waiters and connections that do not fit. Holders, returning waiters and short calls still get through.

use std::time::Duration;

use quorate::LeaseApi;
use quorate_client::pb::v1::{self, lease_client::LeaseClient};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    lasting::{Caller, Lasting, Link, grant_leases},
    small::Small,
    *,
};
use crate::support::{
    NEVER,
    cluster::{Cluster, Spec},
    eventually, http,
    load::connect,
};

/// With either set of flags, a member takes [`NEW_WAITERS_MAX`] new waiters. The second applies to HTTP/1.1.
const FEW_CALLS: &str = "--client-bytes-max 256KiB --request-bytes-max 32KiB --range-bytes-max 32KiB";
const FEW_CONNECTIONS: &str = "--connections-max 16";
const NEW_WAITERS_MAX: usize = 12;

/// Returns a new connection.
fn link(cluster: &Cluster, call: Lasting) -> Link {
    match call {
        Lasting::HttpLock | Lasting::GatewayLock => Link::Http1(cluster.client_addr(1).to_owned()),
        _ => Link::Http2(cluster.node(1).channel()),
    }
}

/// Returns the value of a metric without labels.
async fn gauge(cluster: &Cluster, name: &str) -> usize {
    let (_, page) = http::request(cluster.client_addr(1), "GET", "/metrics").await.unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name);
    value.parse::<f64>().unwrap() as usize
}

/// Fills a member with waiters, one of which then gets the lock through a second call.
async fn expect_only_new_waiters_refused(call: Lasting, flags: &str, refusal: &str) {
    let flags = flags.split(' ').map(str::to_owned).collect();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    grant_leases(&cluster.node(1).channel(), NEW_WAITERS_MAX + 1).await;
    let run = |name, lease: usize| call.run(link(&cluster, call), Caller { name, lease: lease as LeaseId });

    let holder = connect(&cluster);
    let lock = holder.lock("busy").ttl(NEVER).await.unwrap();

    let mut waiters = JoinSet::new();
    for lease in 1..=NEW_WAITERS_MAX {
        waiters.spawn(run("busy", lease));
        await_entries(&holder, 1 + lease).await;
    }

    let refused = run("busy", NEW_WAITERS_MAX + 1).await.unwrap_err();
    assert!(refused.contains(refusal), "{call:?}: {refused}");
    run("free", NEW_WAITERS_MAX + 1).await.expect("a free lock needs no waiter");
    holder.keep_alive(lock.lease(), patiently()).await.unwrap();

    // The first waiter calls again while all others still wait, as it would after its member has failed.
    let watches = async || gauge(&cluster, "quorate_watches").await;
    let before = watches().await;
    let returned = tokio::spawn(run("busy", 1));
    eventually("the second call waits", SOON, async || {
        if returned.is_finished() || watches().await > before {
            Ok(())
        } else {
            Err("it has no watch".to_owned())
        }
    })
    .await;

    lock.release().await.unwrap();
    returned.await.unwrap().expect("a waiter that returns finds room");
}

async fn await_entries(client: &Client, count: usize) {
    eventually("the waiter is queued", SOON, async || {
        let entries = client.range(KeyRange::prefix("busy/")).await.unwrap().result.count;
        if entries == count as u64 { Ok(()) } else { Err(format!("{entries} of {count} entries")) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn only_new_waiters_are_refused() {
    expect_only_new_waiters_refused(Lasting::Acquire, FEW_CALLS, "the memory for waiters").await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn only_new_waiters_are_refused_in_the_other_apis() {
    let etcds_words = "etcdserver: too many requests";
    for (call, flags, refusal) in [
        (Lasting::Campaign, FEW_CALLS, "the memory for waiters"),
        (Lasting::EtcdLock, FEW_CALLS, etcds_words),
        (Lasting::EtcdCampaign, FEW_CALLS, etcds_words),
        (Lasting::HttpLock, FEW_CONNECTIONS, "limits.connections_max"),
        (Lasting::GatewayLock, FEW_CONNECTIONS, etcds_words),
    ] {
        expect_only_new_waiters_refused(call, flags, refusal).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn connections_and_waiters_get_the_memory_that_the_data_leaves() {
    const LIMIT: &str = "quorate_client_connections_max";
    let Some(small) = Small::start(128).await else { return };
    let cluster = &small.cluster;
    quorate_platform::raise_descriptor_limit().unwrap();

    let holder = connect(cluster);
    let lock = holder.lock("busy").ttl(NEVER).await.unwrap();
    assert_eq!(gauge(cluster, LIMIT).await, 1024);

    // Together these take 14 MiB, and leave room for the waiters' entries and leases.
    load(&holder, 3000, 2000, 0).await;
    fill::grant_permissions(&holder, 40).await.unwrap();

    // This many waiters would stay within the limits on calls and connections. They arrive slowly, so that no burst is refused.
    let mut waiters = JoinSet::new();
    for lease in 1..=768 {
        let call = Lasting::HttpLock;
        waiters.spawn(call.run(link(cluster, call), Caller { name: "busy", lease }));
        sleep(Duration::from_millis(5)).await;
    }
    let refused = timeout(SOON, waiters.join_next()).await.expect("a refusal").unwrap().unwrap().unwrap_err();
    assert!(refused.contains("the memory for waiters"), "{refused}");

    holder.keep_alive(lock.lease(), patiently()).await.unwrap();

    let grant = v1::LeaseGrantRequest { id: 0, ttl_ms: 60_000, write_options: None };
    LeaseClient::new(cluster.node(1).channel()).grant(grant).await.expect("a new connection gets a slot");
    assert!(gauge(cluster, LIMIT).await < 1024);
}
