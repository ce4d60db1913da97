//! A program that was written against the public Rust API of each release. It must compile and run unchanged, so
//! these files only grow: a later release adds the items that it introduces.
//!
//! Most of the modules are checked by the compiler alone.

mod conflicts_and_probes;
mod jobs_and_owners;
mod lab;
mod listings_and_updates;
mod losses_and_scopes;
mod node;
mod replicas_and_mirrors;
mod signatures;
mod types;
mod users_and_embedding;

use std::time::Duration;

use futures::TryStreamExt;
use quorate::{
    CallOptions, Client, Compare, Config, Error, Grant, KeyRange, LeaseApi, Level, Limits, MemberAddr, Node,
    Op, WatchUpdate, recipes::Recipes,
};
use tokio_util::sync::CancellationToken;

use crate::support::{SOON, eventually, ports};

/// Uses a `Node` or a `Client`, which have the same methods.
macro_rules! use_everything {
    ($api:expr) => {{
        let written = $api.put("k", "v").await.unwrap().header.revision;
        assert_eq!($api.get("k").at(Level::Log).await.unwrap().value().unwrap(), "v");
        let txn = $api.txn().when(Compare::value("k", "v")).then(Op::put("k", "w")).or_else(Op::get("k"));
        assert!(txn.await.unwrap().result.succeeded);
        assert_eq!($api.range(KeyRange::all()).revision(written).await.unwrap().result.count, 1);

        let mut watch = $api.watch("k").from_revision(written).await.unwrap();
        assert!(matches!(watch.try_next().await, Ok(Some(WatchUpdate::Created(_)))));
        assert!(matches!(watch.try_next().await, Ok(Some(WatchUpdate::Events { .. }))));

        let grant = Grant { id: 0, ttl: SOON, session: false };
        let lease = $api.grant(grant, CallOptions::default()).await.unwrap().result.id;
        $api.put("leased", "v").lease(lease).await.unwrap();
        assert_eq!($api.revoke(lease, CallOptions::default()).await.unwrap().result.deleted, 1);

        let lock = $api.lock("jobs").await.unwrap();
        let guard = lock.guard();
        $api.put("k", "guarded").guarded(&lock).await.unwrap();
        lock.release().await.unwrap();
        assert!(matches!($api.put("k", "late").guarded(guard).await, Err(Error::LockLost { .. })));

        let leadership = $api.elect("chief").value("me").await.unwrap();
        let mut leaders = $api.observe("chief", 0).await.unwrap();
        assert_eq!(leaders.try_next().await.unwrap().unwrap().leader.unwrap().value, "me");
        leadership.resign().await.unwrap();
        assert_eq!($api.delete("k").await.unwrap().result.deleted, 1);
    }};
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_the_last_release_runs() {
    let dir = tempfile::tempdir().unwrap();
    let addr = MemberAddr { peer: ports::free_addr(), client: ports::free_addr() };
    let config = |name: &str, addr: MemberAddr| Config {
        members: [(1, addr)].into(),
        default_timeout: SOON,
        limits: Limits { lease_ttl_min: Duration::from_secs(1), ..Limits::default() },
        ..Config::standalone(dir.path().join(name))
    };
    let embedded = MemberAddr { peer: ports::free_addr(), client: String::new() };
    let node = Node::start(config("embedded", embedded)).await.unwrap();
    use_everything!(node);
    node.shutdown().await.unwrap();

    let stop = CancellationToken::new();
    let server = tokio::spawn(quorate::serve(config("served", addr.clone()), stop.clone().cancelled_owned()));
    let client = Client::connect([addr.client]).unwrap();
    eventually("the server answers", SOON, async || client.get("k").await.map_err(|e| e.to_string())).await;
    use_everything!(client);
    stop.cancel();
    server.await.unwrap().unwrap();
}
