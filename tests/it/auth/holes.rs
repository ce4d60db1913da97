//! The ways around a permission that other stores have had. `matrix` covers calls that lack a check
//! (CVE-2026-33413), and `certificates` and `survival` have the rest.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    fixture::{Fixture, add_user, grant, key, login, password_of},
    secrets::outwait_tokens,
    wire::{Caller, Verdict},
};
use crate::support::http;

/// Starts a cluster in which Ann has a secret on lease 7.
async fn with_secret() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.ann.call("LeaseGrant", json!({ "ID": 7, "TTL": 600 })).await.served();
    fixture.ann.call("KV.Put", json!({ "key": "ann/secret", "value": "hidden", "lease": 7 })).await.served();
    fixture
}

/// Puts an operation two transactions deep, into a branch that does not run.
fn nested(etcd: Value, native: Value) -> [(&'static str, Value); 2] {
    let etcd = json!({ "request_txn": { "success": [{ "request_txn": { "failure": [etcd] } }] } });
    let native = json!({ "txn": { "then_ops": [{ "txn": { "else_ops": [native] } }] } });
    [("KV.Txn", json!({ "success": [etcd] })), ("Kv.Txn", json!({ "txn": { "then_ops": [native] } }))]
}

async fn all_denied(caller: &Caller, calls: impl IntoIterator<Item = (&'static str, Value)>) {
    for (method, request) in calls {
        let answer = caller.call(method, request.clone()).await;
        assert_eq!(answer.verdict(), Verdict::Denied, "{method} {request}: {answer:?}");
    }
}

/// CVE-2026-33343.
#[tokio::test(flavor = "multi_thread")]
async fn nested_transactions_and_compares_are_checked() {
    let (fixture, secret) = (with_secret().await, key("ann/secret"));
    let (keys, bob) = (json!({ "keys": secret }), &fixture.bob);
    all_denied(bob, nested(json!({ "request_range": secret }), json!({ "range": keys }))).await;
    all_denied(bob, nested(json!({ "request_put": secret }), json!({ "put": secret }))).await;
    all_denied(bob, nested(json!({ "request_delete_range": secret }), json!({ "delete": keys }))).await;
    let etcd = json!({ "compare": [{ "key": "ann/secret", "target": "VALUE", "value": "hidden" }] });
    let native = json!({ "compares": [{ "keys": secret, "value": "hidden" }] });
    all_denied(bob, nested(json!({ "request_txn": etcd }), json!({ "txn": native }))).await;
    all_denied(bob, [("KV.Txn", etcd), ("Kv.Txn", json!({ "txn": native }))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_right_to_write_does_not_read_through_previous_pairs_or_guards() {
    let fixture = with_secret().await;
    grant(&fixture.root, "bob", "WRITE", "ann/secret", "").await;
    let (put, bob) = (json!({ "key": "ann/secret", "prev_kv": true }), &fixture.bob);
    let delete = json!({ "keys": key("ann/secret"), "prev_kv": true });
    all_denied(bob, nested(json!({ "request_put": put }), json!({ "put": put }))).await;
    all_denied(bob, nested(json!({ "request_delete_range": put }), json!({ "delete": delete }))).await;
    let guards = json!({ "guards": [{ "owner_key": "ann/secret", "fencing_token": 2 }] });
    let guarded = json!({ "key": "bob/a", "write_options": guards });
    let calls =
        [("KV.Put", put.clone()), ("Kv.Put", put.clone()), ("DeleteRange", put), ("Kv.Delete", delete)];
    all_denied(bob, calls.into_iter().chain([("Kv.Put", guarded)])).await;
    bob.call("KV.Put", key("ann/secret")).await.served();
}

/// CVE-2023-32082 revealed the keys of a lease.
#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_another_user_cannot_be_listed_joined_or_revoked() {
    let fixture = with_secret().await;
    let (put, bob) = (json!({ "key": "bob/a", "lease": 7 }), &fixture.bob);
    all_denied(bob, nested(json!({ "request_put": put }), json!({ "put": put }))).await;
    all_denied(bob, [("KV.Put", put), ("Lock.Lock", json!({ "name": "bob/lock", "lease": 7 }))]).await;
    all_denied(bob, [("LeaseRevoke", json!({ "ID": 7 })), ("Lease.Revoke", json!({ "id": 7 }))]).await;
    for (method, request) in [
        ("LeaseTimeToLive", json!({ "ID": 7, "keys": true })),
        ("Lease.TimeToLive", json!({ "id": 7, "keys": true })),
        ("Lease.TimeToLive", json!({ "id": 7 })),
        ("Lease.List", json!({})),
    ] {
        let answer = bob.call(method, request).await;
        assert!(!answer.mentions("secret") && !answer.mentions("key_count"), "{method}: {answer:?}");
    }
    assert!(fixture.has("ann/secret").await);
}

/// GHSA-xg4h-6gfc-h4m8.
#[tokio::test(flavor = "multi_thread")]
async fn the_right_to_one_key_does_not_open_a_watch_on_later_keys() {
    let fixture = Fixture::start().await;
    grant(&fixture.root, "bob", "READ", "a", "").await;
    let etcd = |key, end| {
        ("etcdserverpb.Watch.Watch", json!({ "create_request": { "key": key, "range_end": end } }))
    };
    let native = |keys| ("v1.Watch.Watch", json!({ "create": { "watch_id": 1, "keys": keys } }));
    let wider = [etcd("a", "\0"), etcd("a", "b"), etcd("", "\0"), etcd("bob/", "bob1"), etcd("bob/", "\0")];
    all_denied(&fixture.bob, wider).await;
    let wider = [json!({ "prefix": "a" }), json!({ "prefix": "" }), json!({ "interval": { "start": "a" } })];
    all_denied(&fixture.bob, wider.map(native)).await;
    let (method, request) = etcd("a", "");
    fixture.bob.call(method, request).await.served();
}

#[tokio::test(flavor = "multi_thread")]
async fn running_watches_and_waiting_locks_end_with_their_permission() {
    let Fixture { cluster: _cluster, root, ann, .. } = Fixture::start().await;
    let session = async |user: &Caller| {
        let session = user.call("Session.Open", json!({ "ttl_ms": 600_000 })).await.served();
        json!({ "name": "ann/lock", "session_id": session["session_id"] })
    };
    root.call("Lock.Acquire", session(&root).await).await.served();
    let mut streams = Vec::new();
    for (method, request) in [
        ("etcdserverpb.Watch.Watch", json!({ "create_request": key("ann/a") })),
        ("v1.Watch.Watch", json!({ "create": { "watch_id": 1, "keys": key("ann/a") } })),
        ("Lock.Acquire", session(&ann).await),
        ("v1.Election.Observe", json!({ "name": "ann/lock" })),
    ] {
        let mut answers = ann.open(method, request).await;
        answers.next().await.served();
        streams.push(answers);
    }
    root.call("UserRevokeRole", json!({ "name": "ann", "role": "ann" })).await.served();
    root.call("KV.Put", key("ann/a")).await.served();
    for mut answers in streams {
        answers.next_change().await.denied();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_session_of_another_user_replays_nothing_and_takes_no_lock() {
    let Fixture { cluster: _cluster, ann, bob, .. } = with_secret().await;
    let id = ann.call("Session.Open", json!({ "ttl_ms": 600_000 })).await.served()["session_id"].take();
    let swap = |key, seq| json!({ "key": key, "prev_kv": true, "write_options": { "session": { "session_id": id, "seq": seq } } });
    assert!(ann.call("Kv.Put", swap("ann/secret", 1)).await.mentions("hidden"));
    let lock = json!({ "name": "bob/lock", "session_id": id });
    all_denied(&bob, [("Kv.Put", swap("bob/a", 1)), ("Kv.Put", swap("bob/a", 2)), ("Lock.Acquire", lock)])
        .await;
    assert!(ann.call("Kv.Put", swap("ann/secret", 1)).await.mentions("hidden"), "Ann's retry is replayed");
    ann.call("Kv.Put", swap("ann/secret", 2)).await.served();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_outlives_neither_its_user_nor_its_password_nor_its_time() {
    let Fixture { cluster: _cluster, nobody, root, ann, bob } = Fixture::start().await;
    root.call("UserChangePassword", json!({ "name": "bob", "password": password_of("bob") })).await.served();
    bob.call("KV.Range", key("bob/a")).await.is(Verdict::InvalidToken);
    root.call("UserDelete", json!({ "name": "ann" })).await.served();
    root.call("RoleDelete", json!({ "role": "ann" })).await.served();
    add_user(&root, "ann").await;
    ann.call("MemberList", json!({})).await.is(Verdict::InvalidToken);
    login(&nobody, "ann").await.call("MemberList", json!({})).await.served();

    let brief = Fixture::start_with(|config| config.token_ttl = Duration::from_secs(1)).await;
    brief
        .nobody
        .with_token(root.token.as_ref().unwrap())
        .call("UserList", json!({}))
        .await
        .is(Verdict::InvalidToken);
    outwait_tokens(&brief.nobody).await;
    brief.ann.call("KV.Range", key("ann/a")).await.is(Verdict::InvalidToken);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_the_same_whether_or_not_its_subject_exists() {
    let Fixture { cluster: _cluster, root, bob, .. } = with_secret().await;
    let probes = [
        ("Kv.Range", json!({ "query": { "keys": { "prefix": "ann/" }, "count_only": true } })),
        ("KV.Put", json!({ "key": "ann/secret", "ignore_value": true })),
        ("Lock.Inspect", json!({ "name": "ann" })),
        ("Auth.GetUser", json!({ "user": "ann" })),
        ("Auth.GetRole", json!({ "role": "ann" })),
        ("Auth.Change", json!({ "delete_user": "ann" })),
    ];
    let refusals = async || {
        let mut refusals = Vec::new();
        for (method, request) in &probes {
            refusals.push(bob.call(method, request.clone()).await.is(Verdict::Denied));
        }
        refusals
    };
    let before = refusals().await;
    root.call("DeleteRange", key("ann/secret")).await.served();
    root.call("UserDelete", json!({ "name": "ann" })).await.served();
    root.call("RoleDelete", json!({ "role": "ann" })).await.served();
    assert_eq!(refusals().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_for_probes_need_no_login_and_show_neither_keys_nor_users() {
    let fixture = with_secret().await;
    for path in ["/health", "/version", "/livez?verbose", "/readyz?verbose", "/metrics"] {
        let (code, page) = http::request(&fixture.cluster.endpoints()[0], "GET", path).await.unwrap();
        assert_eq!(code, 200, "{path}: {page}");
        assert!(["secret", "hidden", "bob"].iter().all(|word| !page.contains(word)), "{path}: {page}");
    }
}
