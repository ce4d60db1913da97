//! Web pages, logins, the audit log and the metrics. `auth::matrix` tests the permissions of each route.

use std::fs;

use serde_json::{Value, json};

use super::{Curl, member, openapi};
use crate::{
    auth::fixture::{Fixture, password_of},
    support::needs,
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn no_route_serves_a_web_page() {
    needs::require!(curl_with_http2());
    let (_cluster, curl) = member().await;
    for (route, _) in openapi::operations() {
        for header in ["Origin: http://page.example", "Origin: null", "Sec-Fetch-Site: same-site"] {
            curl.with(&["-H", header]).call(&route).fails(403, "web_page");
        }
    }
    curl.send("PUT /v1/kv/a.html", json!({ "value": "<h1>a</h1>" })).ok();
    curl.with(&["--http2-prior-knowledge"]).call("GET /v1/kv/a.html").ok();
    let rebound = curl.with(&["-H", "Host: page.example:7401"]);
    rebound.call("GET /v1/kv/a.html").fails(403, "web_page");
    rebound.with(&["-H", "Sec-Fetch-Site: none"]).call("GET /v1/kv/a.html").ok();
    for host in ["localhost:7401", "[::1]:7401", "db1", "quorate.default.svc.cluster.local"] {
        let answer =
            curl.with(&["-H", &format!("Host: {host}"), "-H", "Accept: text/html"]).call("GET /v1/kv/a.html");
        assert!(["application/json", "nosniff", "no-store"].iter().all(|part| answer.head.contains(part)));
        answer.ok();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn logins_writes_and_refusals_are_audited_and_counted() {
    needs::require!(tool("curl"));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let mut fixture =
        Fixture::start_with(|config| (config.audit_log, config.audit_writes) = (path.clone(), true)).await;
    let curl = Curl::to(&fixture.cluster.endpoints()[0]).with(&["-H", "X-Request-Id: by-curl"]);
    curl.call("GET /v1/kv/ann/a").fails(401, "no_credentials");
    curl.send("POST /v1/login", json!({ "user": "bob", "password": "wrong" })).fails(401, "login_failed");
    let login = curl.send("POST /v1/login", json!({ "user": "ann", "password": password_of("ann") })).ok();
    let ann = curl.with_token(login["token"].as_str().unwrap());
    ann.send("PUT /v1/kv/ann/a", json!({ "value": "1" })).ok();
    ann.call("DELETE /v1/kv/bob/a").fails(403, "permission_denied");

    let metrics = curl.call("GET /metrics").ok();
    let is_count = |line: &str| {
        ["quorate.v1.Kv", "Txn", "PermissionDenied", "} 1"].iter().all(|part| line.contains(part))
    };
    assert!(metrics.as_str().unwrap().lines().any(is_count));

    fixture.cluster.stop(1).await.unwrap();
    let log = fs::read_to_string(path).unwrap();
    let lines = log.lines().filter(|line| line.contains("by-curl")).map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        ["event", "user", "address", "outcome"].map(|field| line[field].as_str().unwrap_or("-")).join(" ")
    });
    let expected = [
        "refused - 127.0.0.1 no_credentials",
        "login bob 127.0.0.1 login_failed",
        "login ann 127.0.0.1 ok",
        "write ann 127.0.0.1 ok",
        "refused ann 127.0.0.1 permission_denied",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}
