//! Requests that etcd serves with its default settings, however much data they touch. `make bench NAME=large` measures them
//! with a million keys.

mod etcd;
mod fan_out;
mod native;

use std::time::Duration;

use bytes::Bytes;
use quorate::{KeyRange, Node, Op, Txn, testing::Cluster};
use quorate_client::api::KvApi;

/// The number of keys in the directory. They are so long that deleting them is a large write.
const KEYS: usize = 1400;

const TIMEOUT: Duration = Duration::from_secs(60);

fn key(number: usize) -> Bytes {
    format!("d/{number:04}/{}", "k".repeat(1000)).into()
}

/// Together, the values exceed 16 MiB.
fn value(number: usize) -> Bytes {
    vec![number as u8; 12 << 10].into()
}

fn directory() -> KeyRange {
    KeyRange::prefix("d/")
}

/// Starts a cluster with the full directory, at revision 71. Its members have little memory for their clients.
async fn filled(members: usize) -> Cluster {
    let configure = |config: &mut quorate::Config| {
        config.limits.client_bytes_max = Some(16 << 20);
        config.default_timeout = TIMEOUT;
        if members > 1 {
            // The members share two threads with each other, and a loaded machine must not cause elections.
            config.election_timeout_min = Duration::from_secs(2);
            config.election_timeout_max = Duration::from_secs(3);
        }
    };
    let cluster = Cluster::start_with(members, configure).await.unwrap();
    let client = cluster.client();
    for first in (0..KEYS).step_by(20) {
        let then_ops = (first..first + 20).map(|number| Op::put(key(number), value(number))).collect();
        client.txn_with(Txn { then_ops, ..Txn::default() }, patiently()).await.unwrap();
    }
    cluster
}

fn patiently() -> quorate::CallOptions {
    quorate::CallOptions { timeout: Some(TIMEOUT), ..Default::default() }
}

async fn follower(cluster: &Cluster) -> Node {
    let leader = cluster.leader().await.unwrap().id();
    cluster.nodes().into_iter().find(|node| node.id() != leader).unwrap()
}

#[track_caller]
fn assert_is_directory<'a>(pairs: impl IntoIterator<Item = (&'a Bytes, &'a Bytes)>) {
    let pairs: Vec<_> = pairs.into_iter().map(|(key, value)| (key.clone(), value.clone())).collect();
    assert_eq!(pairs.len(), KEYS);
    assert!(pairs.into_iter().eq((0..KEYS).map(|number| (key(number), value(number)))));
}
