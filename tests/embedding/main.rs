//! The README's program, one with a dozen calls, a lock and a mirror, and a test with a cluster and a client.
//! `scripts/test/embedding.sh` checks how much of Quorate they compile in their own crate.

use std::time::Duration;

use futures::TryStreamExt;
use quorate::{
    CallOptions, Compare, Config, Error, Grant, KeyRange, LeaseApi, Level, Node, Op, testing::Cluster,
};

mod readme {
    include!("../it/manual/readme/program.rs");

    pub fn run() -> Result<(), Error> {
        main()
    }
}

#[tokio::main]
async fn larger() -> Result<(), Error> {
    let node = Node::start(Config::standalone("data")).await?;
    node.ready().await?;
    let mut changes = node.watch(KeyRange::prefix("jobs/")).await?;
    let jobs = node.mirror("jobs/").await?;

    let grant = Grant { id: 0, ttl: Duration::from_secs(10), session: false };
    let lease = node.grant(grant, CallOptions::default()).await?.result.id;
    node.put("workers/1", "idle").lease(lease).await?;
    node.keep_alive(lease, CallOptions::default()).await?;

    let lock = node.lock("jobs").await?;
    node.put("jobs/1", "new").guarded(&lock).await?;
    node.put("jobs/2", "new").ttl(Duration::from_secs(60)).await?;
    node.update("jobs/1", |_| "running").await?;
    node.txn().when(Compare::missing("jobs/3")).then(Op::put("jobs/3", "new")).await?;
    node.delete("jobs/2").await?;
    lock.release().await?;

    println!("{:?}", changes.try_next().await?);
    println!("{:?}", node.get("jobs/1").at(Level::Lease).await?.value());
    println!("{} of {}", jobs.sync().await?.len(), node.range(KeyRange::all()).await?.result.count);
    node.revoke(lease, CallOptions::default()).await?;
    node.shutdown().await
}

#[tokio::main]
async fn with_test_cluster() -> Result<(), Error> {
    let mut cluster = Cluster::start(3).await?;
    cluster.client().put("greeting", "hello").await?;

    let leader = cluster.leader().await?.id();
    cluster.stop(leader).await?;
    cluster.restart(leader).await.map(drop)
}

fn main() -> Result<(), Error> {
    readme::run()?;
    larger()?;
    with_test_cluster()
}
