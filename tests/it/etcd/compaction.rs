//! Tests that a revision can be compacted exactly once, as in etcd.

use futures::future::join_all;
use serde_json::json;

use crate::{
    api::server,
    support::{embedded, http},
};

/// Returns whether the compaction succeeded. The only other outcome is that the revision is already compacted.
async fn compact(address: &str, revision: u64) -> bool {
    let request = json!({ "revision": revision }).to_string();
    let (status, text) = http::gateway(address, "kv/compaction", &request).await.expect("an answer");
    assert!(status == 200 || text.contains("required revision has been compacted"), "{text}");
    status == 200
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_revision_can_be_compacted_until_a_later_one_is() {
    let member = server::start().await;
    assert!(compact(&member.address, 0).await);
    assert!(compact(&member.address, 1).await);
    http::gateway(&member.address, "kv/put", r#"{"key": "YQ=="}"#).await.expect("an answer");
    assert!(compact(&member.address, 2).await);
    assert!(!compact(&member.address, 1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_several_concurrent_compactions_succeeds() {
    let cluster = embedded::start(3).await.unwrap();
    let addresses = cluster.endpoints();
    for _ in 0..5 {
        let revision = embedded::client(&cluster).put("key", "value").await.unwrap().header.revision;
        let compactions = addresses.iter().cycle().take(6).map(|address| compact(address, revision));
        let succeeded = join_all(compactions).await;
        assert_eq!(succeeded.iter().filter(|succeeded| **succeeded).count(), 1, "{succeeded:?}");
    }
}
