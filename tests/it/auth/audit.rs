//! What the audit log says about real calls.

use std::fs;

use futures::future::join_all;
use quorate::{Config, Node, testing::Cluster};
use serde_json::{Value, json};

use super::{
    fixture::{Fixture, key},
    wire::{Caller, method},
};
use crate::support::{SOON, embedded, eventually, ports};

/// Makes one call of each kind, and returns the lines that follow those of the fixture.
async fn lines(audit_writes: bool) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let fixture =
        Fixture::start_with(|config| (config.audit_log, config.audit_writes) = (path.clone(), audit_writes));
    let Fixture { mut cluster, nobody, root, ann, .. } = fixture.await;
    nobody.call("Auth.Login", json!({ "user": "eve", "password": "a guess" })).await;
    nobody.call("Auth.Login", json!({ "user": "eve:a guess", "password": "x" })).await;
    nobody.call("KV.Range", key("ann/a")).await;
    ann.call("KV.Put", json!({ "key": "ann/a", "value": "a value" })).await.served();
    ann.call("KV.Range", key("ann/a")).await.served();
    ann.call("Kv.Pipeline", json!({ "calls": [{ "id": 1, "put": key("bob/a") }] })).await.denied();
    ann.call("etcdserverpb.Watch.Watch", json!({ "create_request": key("bob/a") })).await.denied();
    root.call("UserGrantRole", json!({ "user": "ann", "role": "bob" })).await.served();
    root.post("/v3/maintenance/hash", "Hash", json!({})).await.served();
    cluster.stop(1).await.unwrap();

    let text = fs::read_to_string(path).unwrap();
    assert!(
        ["a value", "a guess", "password of", "argon2"].iter().all(|secret| !text.contains(secret)),
        "{text}"
    );
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.skip_while(|line| line["user"] != "eve").collect()
}

fn summary(line: &Value) -> String {
    assert_eq!((&line["address"], &line["member"]), (&json!("127.0.0.1"), &json!(1)));
    ["event", "user", "method", "outcome"].map(|field| line[field].as_str().unwrap_or("-")).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_refusals_and_administration_get_one_line_each_and_writes_on_request() {
    let mut expected = vec![
        "login eve quorate.v1.Auth/Login login_failed",
        "login eve:… quorate.v1.Auth/Login login_failed",
        "refused - etcdserverpb.KV/Range no_credentials",
        "write ann etcdserverpb.KV/Put ok",
        "refused ann quorate.v1.Kv/Put permission_denied",
        "refused ann etcdserverpb.Watch/Watch permission_denied",
        "admin root etcdserverpb.Auth/UserGrantRole ok",
        "admin root etcdserverpb.Maintenance/Hash ok",
    ];
    let all = lines(true).await;
    assert_eq!(all.iter().map(summary).collect::<Vec<_>>(), expected);
    assert_eq!(all[3]["puts"], json!(["ann/a"]));
    assert_eq!(["change", "of_user", "role"].map(|field| &all[6][field]), ["grant_role", "ann", "bob"]);
    expected.remove(3);
    assert_eq!(lines(false).await.iter().map(summary).collect::<Vec<_>>(), expected);
}

/// Returns the lines that `calls` cause for Ann, with writes audited.
async fn lines_of_ann(calls: impl AsyncFnOnce(&Caller)) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let mut fixture =
        Fixture::start_with(|config| (config.audit_log, config.audit_writes) = (path.clone(), true)).await;
    calls(&fixture.ann).await;
    fixture.cluster.stop(1).await.unwrap();
    let text = fs::read_to_string(path).unwrap();
    assert!(text.lines().all(|line| line.len() < 24 << 10));
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["user"] == "ann" && line["event"] != "login").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reused_sequence_number_forges_no_line_and_floods_nothing() {
    let lines = lines_of_ann(async |ann| {
        let session =
            ann.call("Session.Open", json!({ "ttl_ms": 600_000 })).await.served()["session_id"].take();
        let first = json!({ "session": { "session_id": session, "seq": 1 } });
        ann.call("Kv.Put", json!({ "key": "ann/a", "write_options": first })).await.served();
        ann.call("Auth.Change", json!({ "set_enabled": false, "write_options": first })).await;
        for _ in 0..30 {
            join_all((0..10).map(|_| ann.call("Kv.Put", json!({ "key": "bob/a", "write_options": first }))))
                .await;
        }
    });
    let (suppressed, written): (Vec<_>, Vec<_>) =
        lines.await.into_iter().partition(|line| line["event"] == "suppressed");
    assert_eq!((&written[0]["outcome"], &written[1]["change"]), (&json!("ok"), &json!("disable")));
    assert!(written[1..].iter().all(|line| line["outcome"] == "replayed") && !suppressed.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_hides_neither_its_line_nor_its_key() {
    let lines = lines_of_ann(async |ann| {
        let put = |number| json!({ "request_put": key(&format!("ann/{number}{}", "\u{1}".repeat(250))) });
        let (many, real) = (Vec::from_iter((0..120).map(put)), json!({ "request_put": key("ann/real") }));
        let exists = json!({ "key": "ann/none", "result": "GREATER", "version": 0 });
        let no_effect = json!({ "request_delete_range": key("ann/none") });
        ann.call("KV.Txn", json!({ "compare": [exists], "success": many, "failure": [no_effect, real] }))
            .await
            .served();
        ann.call("KV.Txn", json!({ "success": many })).await.served();
    });
    let [padded, large] = &lines.await[..] else { panic!("each write has one line") };
    assert_eq!((&padded["puts"], &padded["deletes"]), (&json!(["ann/real"]), &json!([])));
    assert_eq!(large["omitted"], 120 - large["puts"].as_array().unwrap().len());
}

/// Returns calls of each kind, in pairs where possible: one that changes keys, and one that does not.
fn writes_with_and_without_effect(session: &Value) -> Vec<(&'static str, Value)> {
    let numbered = |seq: u64| json!({ "session": { "session_id": session, "seq": seq } });
    let put_once = json!({ "key": "once", "write_options": numbered(1) });
    let delete_once = json!({ "keys": key("none"), "write_options": numbered(2) });
    let fails = json!([{ "key": "none", "result": "GREATER", "version": 0 }]);
    let (put, delete) =
        (json!([{ "request_put": key("a") }]), json!([{ "request_delete_range": key("none") }]));
    let lock = json!({ "name": "lock", "session_id": session });
    vec![
        ("Kv.Put", key("a")),
        ("Kv.Delete", json!({ "keys": key("a") })),
        ("Kv.Delete", json!({ "keys": key("a") })),
        ("Kv.Put", put_once.clone()),
        ("Kv.Put", put_once),
        ("Kv.Delete", delete_once.clone()),
        ("Kv.Delete", delete_once),
        ("Kv.Txn", json!({ "txn": { "then_ops": [{ "put": key("a") }] } })),
        ("Kv.Txn", json!({ "txn": { "else_ops": [{ "put": key("a") }] } })),
        ("Kv.Pipeline", json!({ "calls": [{ "id": 1, "put": key("a") }] })),
        ("KV.DeleteRange", key("a")),
        ("KV.DeleteRange", key("a")),
        ("KV.Txn", json!({ "compare": fails, "success": put })),
        ("KV.Txn", json!({ "compare": fails, "failure": put })),
        ("KV.Txn", json!({ "success": [{ "request_txn": { "success": put } }] })),
        ("KV.Txn", json!({ "success": [{ "request_txn": { "success": delete } }] })),
        ("LeaseGrant", json!({ "ID": 7, "TTL": 600 })),
        ("LeaseRevoke", json!({ "ID": 7 })),
        ("LeaseGrant", json!({ "ID": 8, "TTL": 600 })),
        ("KV.Put", json!({ "key": "leased", "lease": 8 })),
        ("Lock.Lock", json!({ "name": "mutex", "lease": 8 })),
        ("Lock.Lock", json!({ "name": "mutex", "lease": 8 })),
        ("Lock.Unlock", key("mutex/8")),
        ("Lock.Unlock", key("mutex/8")),
        ("Lease.Revoke", json!({ "id": 8 })),
        ("Lock.Acquire", lock.clone()),
        ("Lock.TryAcquire", lock),
        ("Session.Close", json!({ "session_id": session })),
        ("RoleAdd", json!({ "name": "new" })),
        ("KV.Compact", json!({ "revision": 2 })),
        ("Import", json!({ "pairs": [key("imported")] })),
        ("Import", json!({ "deletions": ["none"] })),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_is_credited_only_to_the_request_that_created_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let Fixture { mut cluster, root, .. } =
        Fixture::start_with(|config| (config.audit_log, config.audit_writes) = (path.clone(), true)).await;
    let session = root.call("Session.Open", json!({ "ttl_ms": 600_000 })).await.served()["session_id"].take();
    let newest =
        async || root.call("KV.Range", key("a")).await.served()["header"]["revision"].as_u64().unwrap();

    let mut created = Vec::new();
    for (name, request) in writes_with_and_without_effect(&session) {
        let before = newest().await;
        root.call(name, request).await.served();

        // A pipelined request is logged like a separate one.
        let method = method(if name == "Kv.Pipeline" { "Kv.Put" } else { name });
        let path = format!("{}/{}", method.parent_service().full_name(), method.name());
        created.extend((before + 1..=newest().await).map(|revision| json!([path, revision.to_string()])));
    }
    cluster.stop(1).await.unwrap();

    let text = fs::read_to_string(path).unwrap();
    let lines = Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let naming = |field: &str| {
        let lines = lines.iter().filter(|line| line.get(field).is_some());
        Vec::from_iter(lines.map(|line| json!([line["method"], line[field]])))
    };
    assert_eq!(naming("revision"), created);
    assert_eq!(naming("replays"), [json!(["quorate.v1.Kv/Put", "4"])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joins_leaves_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let first = Config {
        advertise_peer: ports::free_addr(),
        audit_log: path.clone(),
        ..embedded::patient(Config::standalone(dir.path().join("1")))
    };
    let (join, advertise_peer) = (vec![first.advertise_peer.clone()], ports::free_addr());
    let second = Config {
        join,
        advertise_peer: advertise_peer.clone(),
        data_dir: dir.path().join("2"),
        ..embedded::patient(Config::default())
    };
    let members = [Node::start(first).await.unwrap(), Node::start(second).await.unwrap()];
    let line = eventually("the line is written", SOON, async || {
        let text = fs::read_to_string(&path).unwrap();
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| line["of_member"] == 2 && line["outcome"] == "ok").ok_or(text.clone())
    })
    .await;
    assert_eq!(
        ["change", "outcome", "peer_addr"].map(|field| &line[field]),
        ["add_member", "ok", &advertise_peer]
    );
    join_all(members.iter().map(Node::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_does_not_start_without_its_audit_log() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().to_owned(), dir.path().join("missing/audit.log")] {
        let error = Cluster::start_with(1, |config| config.audit_log = path.clone()).await.unwrap_err();
        assert!(error.to_string().contains(&format!("audit_log: cannot open {}", path.display())), "{error}");
    }
}
