//! What the audit log says about real calls.

use std::fs;

use quorate::testing::Cluster;
use serde_json::{Value, json};

use super::fixture::{Fixture, key};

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
        "refused ann quorate.v1.Kv/Pipeline permission_denied",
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

#[tokio::test(flavor = "multi_thread")]
async fn a_member_does_not_start_without_its_audit_log() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().to_owned(), dir.path().join("missing/audit.log")] {
        let error = Cluster::start_with(1, |config| config.audit_log = path.clone()).await.unwrap_err();
        assert!(error.to_string().contains(&format!("audit_log: cannot open {}", path.display())), "{error}");
    }
}
