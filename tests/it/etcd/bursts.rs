//! Sends more large puts than a member has memory for, through a proxy and over slow links, while a lock is held.

use std::{collections::BTreeMap, fs, process::Command, time::Duration};

use futures::future::{join_all, try_join_all};
use quorate::{Client, ClientBuilder, Error};
use quorate_commands::launcher::proxy::{CLIENTS, LinkFault, Network};
use quorate_etcd_proto::etcdserverpb::RangeRequest;
use tonic::Code;

use super::wire::{Caller, PUT, RANGE, assert_error, put};
use crate::support::{
    SOON,
    cli::Running,
    cluster::{Cluster, Spec},
    needs, ports,
};

/// Starts a member on which one connection can have seven puts of 1 MB in flight.
async fn small_member() -> Cluster {
    let flags = ["--client-bytes-max", "16MiB"].map(str::to_owned).to_vec();
    Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await
}

/// Returns a link to the member whose requests suffer from `fault`.
async fn link(cluster: &Cluster, fault: LinkFault) -> Network {
    let member = [(1, cluster.client_addr(1).to_owned())].into();
    let link = Network::start(&BTreeMap::new(), &member).await.expect("a port");
    link.inject([(CLIENTS, 1)], fault);
    link
}

/// Returns a client that does not find its way around the proxy at `address`.
fn client(address: &str) -> Result<Client, Error> {
    ClientBuilder::new([address]).confined().timeout(SOON).build()
}

async fn assert_bursts_make_progress(cluster: &Cluster, address: &str) -> Result<(), Error> {
    let holder = client(address)?;
    let lock = holder.lock("job").await?;
    let idle_mib = cluster.peak_mib(1);

    // An etcd client sends everything at once. Each put succeeds or is refused, and none runs out of time.
    let caller = Caller::connect(address).await.with("grpc-timeout", b"10S");
    let large = put(1_000_000);
    let puts = join_all((0..60).map(|_| caller.call(PUT, large.clone())));
    let get = caller.call(RANGE, RangeRequest { key: "small".into(), ..Default::default() });
    let (puts, get) = tokio::join!(puts, get);
    get.expect("a small call on the same connection");

    let done = puts.iter().filter(|put| put.is_ok()).count() as u64;
    assert!(done >= 6, "{done} puts succeeded");
    for refusal in puts.into_iter().filter_map(Result::err) {
        assert_error(refusal, Code::ResourceExhausted, "etcdserver: too many requests");
    }

    // The Rust client holds its puts back, so all succeed.
    let uploader = client(address)?;
    try_join_all((0..10).map(|_| uploader.put("a", large.value.clone()).into_future())).await?;
    assert_eq!(holder.get("a").await?.kv.map(|pair| pair.version), Some(done + 10));

    holder.put("result", "").guarded(&lock).await?;
    let grown_mib = cluster.peak_mib(1) - idle_mib;
    assert!(grown_mib < 150, "the member has grown by {grown_mib} MiB");
    Ok(())
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_makes_progress_behind_haproxy() {
    needs::require!(tool("haproxy"));
    let cluster = small_member().await;
    let address = ports::free_addr();

    let file = tempfile::NamedTempFile::new().expect("a file");
    let config = format!(
        "listen store
            mode http
            timeout connect 1m
            timeout client 1m
            timeout server 1m
            bind {address} proto h2
            server one {} proto h2\n",
        cluster.client_addr(1)
    );
    fs::write(&file, config).expect("the configuration");
    let haproxy = Command::new("haproxy").args(["-db", "-n", "100", "-f"]).arg(file.path()).spawn();
    let _haproxy = Running(haproxy.expect("HAProxy starts"));

    assert_bursts_make_progress(&cluster, &address).await.expect("no call fails");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_makes_progress_across_a_distance() -> Result<(), Error> {
    let cluster = small_member().await;
    let link = link(&cluster, LinkFault::Delay(Duration::from_millis(100))).await;
    assert_bursts_make_progress(&cluster, link.client_addr(1).expect("a proxy")).await
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_small_call_overtakes_an_upload_of_its_own_client() -> Result<(), Error> {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let link = link(&cluster, LinkFault::Throttle(1_250_000)).await;
    let client = client(link.client_addr(1).expect("a proxy"))?;
    let lock = client.lock("import").await?;

    let upload = try_join_all((0..200).map(|_| client.put("row", vec![0; 30_000]).into_future()));
    let small = async {
        while client.get("row").await?.kv.is_none() {}
        client.put("progress", "").guarded(&lock).await
    };
    let (rows, small) = tokio::try_join!(upload, small)?;

    let overtaken = rows.iter().filter(|row| row.header.revision > small.header.revision).count();
    assert!(overtaken > 20, "the small put has overtaken {overtaken} large ones");
    Ok(())
}
