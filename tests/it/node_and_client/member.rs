//! The member behind the suite, and shorthands for its tests.

use std::time::Duration;

use futures::{Stream, StreamExt};
use quorate::{
    CallOptions, Client, ClientBuilder, Config, Error, Grant, KeyValue, LeaseApi, LeaseId, Limits,
    LogStoreKind, MemberAddr, Node, Server,
};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::support::{SOON, ports};

/// The member's `limits.watches_max`.
pub const WATCHES_MAX: usize = 8;

/// A time to live that outlasts every test.
pub const LONG: Duration = Duration::from_secs(600);

/// A single-member cluster in this process, which also serves clients.
pub struct Member {
    pub node: Node,
    _server: Server,
    _dir: TempDir,
}

impl Member {
    pub async fn start() -> Member {
        let dir = tempfile::tempdir().expect("a directory");
        let config = Config {
            id: 1,
            data_dir: dir.path().join("data"),
            members: [(1, MemberAddr { peer: ports::free_addr(), client: ports::free_addr() })].into(),
            log_store: LogStoreKind::Memory,
            default_timeout: SOON,
            shutdown_timeout: SOON,
            limits: Limits { watches_max: WATCHES_MAX, ..Limits::default() },
            ..Config::default()
        };
        let node = Node::start(config).await.expect("the member starts");
        let server = node.serve().await.expect("a client port");
        soon(node.ready()).await.expect("the member is running");
        Member { node, _server: server, _dir: dir }
    }

    pub fn client(&self) -> Client {
        ClientBuilder::new([self.node.config().advertised().client]).timeout(SOON).build().expect("a client")
    }
}

pub async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    timeout(SOON, future).await.expect("done in time")
}

/// The next item of a stream, which must be neither an error nor the end.
pub async fn next<T>(stream: &mut (impl Stream<Item = Result<T, Error>> + Unpin)) -> T {
    soon(stream.next()).await.expect("an item").expect("no error")
}

/// The error of a call that must fail.
#[track_caller]
pub fn error<T>(result: Result<T, Error>) -> Error {
    result.map(drop).expect_err("the call should fail")
}

/// Checks that a call fails for `reason`, with a message that contains `text`, and without effect.
#[track_caller]
pub fn assert_refused<T>(result: Result<T, Error>, reason: &str, text: &str) {
    let error = error(result);
    assert!(error.reason() == reason && error.to_string().contains(text), "{error:?}");
    assert!(!error.maybe_committed(), "{error:?}");
}

/// Describes pairs as `a=1 b=2`.
pub fn pairs<'a>(kvs: impl IntoIterator<Item = &'a KeyValue>) -> String {
    let pair = |kv: &KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
    kvs.into_iter().map(pair).collect::<Vec<_>>().join(" ")
}

pub fn options() -> CallOptions {
    CallOptions::default()
}

pub async fn grant(store: &impl LeaseApi) -> LeaseId {
    store.grant(Grant { id: 0, ttl: LONG, session: false }, options()).await.expect("a lease").result.id
}
