//! Addresses that lead to the wrong party. tests/hosts has the cases that need separate hosts.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_client::{Client, ClientBuilder, Error, Grant, Level, Route, api::LeaseApi, pb::v1};
use quorate_common::{
    env::{BoxIo, Env, Listener, Net, Tcp},
    pb::metadata::CLUSTER_ID,
};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
};

/// A network in which `tunnel:1` leads to one address, and everything else to another.
struct Tunnel {
    exit: Mutex<String>,
    elsewhere: String,
}

impl Net for Tunnel {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        Tcp.dial(if addr == "tunnel:1" { self.exit.lock().unwrap().clone() } else { self.elsewhere.clone() })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

async fn one_member() -> Cluster {
    Cluster::start(Spec { members: 1, ..Spec::default() }).await
}

fn through_tunnel(exit: &str, near: &Cluster) -> (Client, Arc<Tunnel>) {
    let tunnel = Arc::new(Tunnel { exit: Mutex::new(exit.into()), elsewhere: near.client_addr(1).into() });
    let client = ClientBuilder::new(["tunnel:1"]).sessions(false).env(Env::real().with_net(tunnel.clone()));
    (client.build().unwrap(), tunnel)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_at_the_advertised_addresses_serves_nothing() {
    let (far, near) = (Cluster::start(Spec::stable_leader()).await, one_member().await);
    let (client, _) = through_tunnel(far.client_addr(far.leader().await % 3 + 1), &near);
    let read = client.get("who").at(Level::LeaderLocal).timeout(SOON / 30).await;
    assert!(read.as_ref().is_err_and(Error::retryable), "{read:?}");
    for _ in 0..10 {
        client.put("who", "far").await.unwrap();
    }
    assert_eq!(connect(&near).get("who").await.unwrap().value(), None);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_moves_to_another_cluster_takes_no_write() {
    let (mut far, near) = (one_member().await, one_member().await);
    let (client, tunnel) = through_tunnel(far.client_addr(1), &near);
    client.put("who", "far").await.unwrap();
    *tunnel.exit.lock().unwrap() = near.client_addr(1).into();
    far.stop(1);
    eventually("the client names the cause", SOON, async || match client.put("who", "far").await {
        Err(Error::WrongCluster(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    assert_eq!(connect(&near).get("who").await.unwrap().value(), None);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_client_does_not_begin_with_a_member_that_is_cut_off() {
    let cluster = quorate::testing::Cluster::start(3).await.unwrap();
    cluster.isolate(1);
    let alone = ClientBuilder::new([&cluster.endpoints()[0]]).build().unwrap();
    eventually("the member names no leader", SOON, async || {
        let members = alone.members(Default::default()).await.unwrap().members;
        members.iter().all(|member| !member.is_leader).then_some(()).ok_or(format!("{members:?}"))
    })
    .await;
    cluster.client().put("k", "v").timeout(SOON).await.unwrap();
    let mut served = 0;
    for _ in 0..60 {
        let client = ClientBuilder::new(&cluster.endpoints()[..2]).build().unwrap();
        served += u32::from(client.get("k").at(Level::Eventual).await.unwrap().header.member_id == 1);
    }
    // On a busy machine, the other member can take too long to connect.
    assert!(served < 15, "{served} of 60 clients began with it");
}

/// A network that records where it connects to.
#[derive(Default)]
struct Recording(Mutex<Vec<String>>);

impl Net for Recording {
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        self.0.lock().unwrap().push(addr.clone());
        Tcp.dial(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn keep_alives_do_not_keep_calling_a_member_that_is_down() {
    let (mut cluster, net) = (Cluster::start(Spec::stable_leader()).await, Arc::new(Recording::default()));
    let client = ClientBuilder::new([1, 2, 3].map(|id| cluster.client_addr(id))).sessions(false);
    let client = client.env(Env::real().with_net(net.clone())).build().unwrap();
    let grant = Grant { id: 0, ttl: SOON * 2, session: false };
    let lease = client.grant(grant, Default::default()).await.unwrap().result.id;
    let follower = cluster.leader().await % 3 + 1;
    let read = async || client.get("k").route(Route::Member(follower)).timeout(SOON / 15).await;
    read().await.unwrap();
    cluster.kill(follower);
    read().await.unwrap_err();
    client.keep_alive(lease, Default::default()).await.unwrap();
    net.0.lock().unwrap().clear();
    for _ in 0..5 {
        // A client refreshes its list of members at most once a second.
        tokio::time::sleep(Duration::from_millis(1100)).await;
        client.keep_alive(lease, Default::default()).await.unwrap();
    }
    assert!(!net.0.lock().unwrap().iter().any(|addr| addr == cluster.client_addr(follower)));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_refuses_a_call_for_another_cluster() {
    let cluster = one_member().await;
    let mut request = tonic::Request::new(v1::PutRequest { key: "who".into(), ..Default::default() });
    request.metadata_mut().insert(CLUSTER_ID, 7.into());
    let refusal = cluster.node(1).kv().put(request).await.unwrap_err();
    assert!(refusal.message().contains("the call is for cluster 7"), "{refusal}");
    cluster.cli(&["get", "who"]).expect(1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn joining_through_a_client_port_names_the_mistake() {
    let mut cluster = one_member().await;
    cluster.prepare_joining(2, 1, &[]);
    let mut command = crate::support::cli::command();
    command.args(["serve", "--join", cluster.client_addr(1), "--advertise-peer", cluster.peer_addr(2)]);
    command.args(["--advertise-client", cluster.client_addr(2), "--data-dir"]).arg(cluster.data_dir(2));
    cluster.spawn(2, command);
    let says_why =
        async || cluster.log(2).contains("it is a client port").then_some(()).ok_or(cluster.log(2));
    eventually("the log names the cause", SOON, says_why).await;
}
