//! One user cannot use up the sessions or the leases.

use serde_json::json;

use super::{
    fixture::Fixture,
    wire::{Caller, Verdict},
};

/// Calls `method` until it fails, and returns the number of successes.
async fn take_all(method: &str, caller: impl Fn() -> Caller) -> usize {
    let mut count = 0;
    while caller().call(method, json!({ "ttl_ms": 600_000 })).await.verdict() == Verdict::Served {
        count += 1;
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_many_connections_leaves_room_for_others_and_frees_all_when_deleted() {
    for (method, leases_max) in [("Session.Open", 1000), ("Lease.Grant", 64)] {
        let limit = |config: &mut quorate::Config| {
            (config.limits.sessions_max, config.limits.leases_max) = (64, leases_max)
        };
        let Fixture { cluster, root, ann, bob, .. } = Fixture::start_with(limit).await;
        let connect = |user: &Caller| {
            Caller::anonymous(&cluster.endpoints()[0]).with_token(user.token.as_ref().unwrap())
        };
        assert_eq!(take_all(method, || connect(&ann)).await, 56);
        assert_eq!(take_all(method, || connect(&bob)).await, 7);
        assert_eq!(take_all(method, || connect(&root)).await, 1);
        root.call("UserDelete", json!({ "name": "ann" })).await.served();
        assert_eq!(cluster.node(1).lease_owners(Default::default()).await.unwrap().len(), 8);
        assert_eq!(take_all(method, || connect(&root)).await, 56);
    }
}
