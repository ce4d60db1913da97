//! Tests `quorate import`. The source is another Quorate cluster, accessed through its etcd API.

mod compaction;
mod leases;
mod protection;
mod tls;
mod users;

use std::{
    fs,
    process::{Child, Command},
    time::Duration,
};

use futures::TryStreamExt;
use quorate::{
    CallOptions, Client, ClientBuilder, Error, Grant, KeyRange, LeaseApi, Watch, WatchApi, recipes::election,
};
use tempfile::NamedTempFile;

use crate::{
    api::server::{self, Member},
    support::{SOON, cli, eventually},
};

const TTL: Duration = Duration::from_secs(4);

/// A running import. Dropping it kills the process.
struct Import {
    process: Child,
    log: NamedTempFile,
}

impl Import {
    fn start(from: &Member, to: &Member) -> Import {
        // Nothing listens on the first endpoint, so the import must fall back to the second.
        let sources = format!("127.0.0.1:1,{}", from.address);
        let arguments = ["import", "--from-etcd", &sources, "--endpoints", &to.address];
        let mut command = cli::command();
        command.args(arguments);
        Import::spawn(command)
    }

    fn spawn(mut command: Command) -> Import {
        let log = NamedTempFile::new().expect("a file");
        let process = command.stderr(log.reopen().expect("the file")).spawn().expect("the program starts");
        Import { process, log }
    }

    /// Waits until the import has printed `text`.
    async fn wait_for(&self, text: &str) {
        eventually(text, SOON, async || {
            let log = fs::read_to_string(self.log.path()).expect("the log");
            if log.contains(text) { Ok(()) } else { Err(log) }
        })
        .await;
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A source and a target, each with a client.
struct Stores {
    from: Member,
    to: Member,
    source: Client,
    target: Client,
}

impl Stores {
    async fn start() -> Stores {
        let (from, to) = (server::start().await, server::start().await);
        let connect =
            |member: &Member| ClientBuilder::new([&member.address]).timeout(SOON).sessions(false).build();
        let [source, target] = [&from, &to].map(|member| connect(member).expect("an endpoint"));
        Stores { from, to, source, target }
    }

    fn command(&self) -> Command {
        let mut command = cli::command();
        command.args([
            "import",
            "--timeout",
            "30s",
            "--from-etcd",
            &self.from.address,
            "--endpoints",
            &self.to.address,
        ]);
        command
    }

    fn import(&self, options: &[&str]) -> Import {
        let mut command = self.command();
        command.args(options);
        Import::spawn(command)
    }
}

async fn has(store: &Client, key: &str) -> bool {
    store.get(key.to_owned()).await.expect("a read").value().is_some()
}

/// Waits until both sides have the same pairs, with the same leases, revisions and versions.
async fn wait_until_equal(source: &Client, target: &Client) {
    let data = async |client: &Client| client.range(KeyRange::prefix("k/")).await.expect("a read").result.kvs;
    eventually("both sides are equal", SOON, async || match (data(source).await, data(target).await) {
        (from, to) if from == to => Ok(()),
        (from, to) => Err(format!("the source has {} keys, the target has {}", from.len(), to.len())),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_follows_a_busy_source_and_keeps_its_leases_across_a_restart() {
    let (from, to) = (server::start().await, server::start().await);
    let [source, target] = [&from, &to]
        .map(|member| ClientBuilder::new([&member.address]).timeout(SOON).build().expect("an endpoint"));
    for number in 0..250 {
        source.put(format!("k/{number}"), "old").await.expect("a write");
    }
    for (id, ttl) in [(7, TTL), (8, 100 * TTL)] {
        source.grant(Grant { id, ttl, session: false }, CallOptions::default()).await.expect("a lease");
    }
    source.put("k/leased", "v").lease(7).await.expect("a write");
    let busy = source.clone();
    tokio::spawn(async move {
        while busy.keep_alive(7, CallOptions::default()).await.is_ok() && busy.put("busy", "").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });

    let import = Import::start(&from, &to);
    wait_until_equal(&source, &target).await;
    source.delete("k/1").await.expect("a write");
    tokio::time::sleep(TTL * 3 / 2).await;
    wait_until_equal(&source, &target).await;
    target.keep_alive(8, CallOptions::default()).await.expect("a lease without keys is copied");

    drop(import);
    target.revoke(7, CallOptions::default()).await.expect("the lease ends between two runs");
    source.put("k/2", "new").await.expect("a write");
    let _import = Import::start(&from, &to);
    wait_until_equal(&source, &target).await;
    assert!(target.get("k/leased").await.expect("a read").value().is_some());
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_keeps_its_holder_and_revisions_continue_above_the_source() {
    let (from, to) = (server::start().await, server::start().await);
    let [source, target] = [&from, &to]
        .map(|member| ClientBuilder::new([&member.address]).timeout(SOON).build().expect("an endpoint"));
    // The target has already used the source's revisions.
    for _ in 0..10 {
        target.put("own", "").await.expect("a write");
    }
    // The holder's key sorts after the waiter's.
    for id in [0x20, 0x10] {
        source
            .grant(Grant { id, ttl: 100 * TTL, session: false }, CallOptions::default())
            .await
            .expect("a lease");
        source.put(format!("k/{id:x}"), "").lease(id).await.expect("a write");
    }
    let _import = Import::start(&from, &to);
    wait_until_equal(&source, &target).await;
    let seen = source.put("k/20", "proclaimed").lease(0x20).await.expect("a write").header.revision;
    wait_until_equal(&source, &target).await;

    let leader = election::leader(&target, &"k".into(), CallOptions::default()).await.expect("a read").leader;
    assert_eq!(leader.map(|kv| (kv.lease, kv.mod_revision, kv.version)), Some((0x20, seen, 2)));
    assert!(target.lock("other").await.expect("a lock").token() > seen);
    let resumed = async {
        let watch = Watch { start_revision: seen + 1, ..Watch::new(KeyRange::prefix("k/")) };
        target.watch_with(watch).await?.try_for_each(async |_| Ok(())).await
    };
    let ended = tokio::time::timeout(SOON, resumed).await.expect("the watch ends");
    assert!(matches!(ended, Err(Error::Compacted { .. })), "{ended:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_take_a_lock_from_a_client_of_the_target() {
    let (from, to) = (server::start().await, server::start().await);
    let [source, target] = [&from, &to]
        .map(|member| ClientBuilder::new([&member.address]).timeout(SOON).build().expect("an endpoint"));
    source
        .grant(Grant { id: 7, ttl: 100 * TTL, session: false }, CallOptions::default())
        .await
        .expect("a lease");
    source.put("k/7", "").lease(7).await.expect("a write");
    let held = target.lock("k").await.expect("a lock");
    let arguments = ["import", "--from-etcd", &from.address, "--endpoints", &to.address];
    let refused = tokio::task::block_in_place(|| cli::run(&arguments)).expect(2);
    assert!(refused.stderr.contains("is held in Quorate"), "{refused:?}");
    tokio::task::block_in_place(|| cli::run(&arguments)).expect(2);
    held.release().await.expect("the lock is still held");
    let into_itself = ["import", "--from-etcd", &to.address, "--endpoints", &to.address];
    let refused = tokio::task::block_in_place(|| cli::run(&into_itself)).expect(2);
    assert!(refused.stderr.contains("same cluster"), "{refused:?}");
    let _import = Import::start(&from, &to);
    wait_until_equal(&source, &target).await;
}
