//! Gets, puts and deletes.

use quorate::Level;
use serde_json::json;

use super::{Curl, member};
use crate::support::{cli, embedded, needs};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_get_has_the_form_of_the_command_line_at_every_level() {
    needs::require!(curl_with_http2());
    let (_cluster, curl) = member().await;
    curl.with(&["--http2-prior-knowledge"]).send("PUT /v1/kv//a/b%20c+%3F", json!({ "value": "é\n" })).ok();
    let printed = cli::run(&["get", "/a/b c+?", "-o", "json", "--endpoints", &curl.address]).expect(0).json();
    assert_eq!(printed["kvs"][0]["value"], "é\n");
    for level in Level::ALL {
        let bound = match level {
            Level::Bounded { .. } => "&max_age_ms=60000",
            Level::Session { .. } => "&min_revision=1",
            _ => "",
        };
        let answer = curl.call(&format!("GET /v1/kv/%2Fa%2Fb%20c%2B%3F?consistency={level}{bound}")).ok();
        assert_eq!(
            (&answer["kvs"], &answer["evidence"]["level_asked"]),
            (&printed["kvs"], &json!(level.name()))
        );
    }
    let missing = curl.call("GET /v1/kv/other");
    missing.fails(404, "key_not_found");
    assert_eq!(missing.json["evidence"]["level_served"], "linearizable");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn bytes_and_large_numbers_stay_exact() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    curl.send("PUT /v1/kv/%FF", json!({ "value_base64": "AP4=" })).ok();
    let pair = curl.call("GET /v1/kv/%ff").ok()["kvs"][0].take();
    assert_eq!([&pair["key_base64"], &pair["value_base64"]], ["/w==", "AP4="]);

    let lease = "9007199254740993";
    for (path, body) in [
        ("lease/grant", json!({ "ID": lease, "TTL": 600 })),
        ("kv/put", json!({ "key": "YQ==", "lease": lease })),
    ] {
        crate::support::http::gateway(&curl.address, path, &body.to_string()).await.unwrap();
    }
    assert_eq!(curl.call("GET /v1/kv/a").ok()["kvs"][0]["lease"], lease);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_condition_keeps_a_repeated_write_from_being_applied_twice() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let put = |body| curl.send("PUT /v1/kv/a", body);
    let created = put(json!({ "value": "1", "if_mod_revision": 0 })).ok();
    put(json!({ "value": "1", "if_mod_revision": 0 })).fails(412, "condition_failed");
    put(json!({ "value": "2", "if_mod_revision": created["header"]["revision"].to_string() })).ok();
    put(json!({ "value": "3", "if_value": "1" })).fails(412, "condition_failed");
    curl.call("DELETE /v1/kv/a?if_value=").fails(412, "condition_failed");
    assert_eq!(curl.call("DELETE /v1/kv/a?if_value=2").ok()["deleted"], 1);
    assert_eq!(curl.call("DELETE /v1/kv/a").ok()["deleted"], 0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_named_and_changes_nothing() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let before = curl.with(&["-d", "\u{feff}{\"value\":\r\n\"1\"}\r\n"]).call("PUT /v1/kv/a").ok();
    for (request, body, cause) in [
        ("PUT /v1/kv/a", r#"{"value":"2","guard":null}"#, "guard: invalid type: null"),
        ("PUT /v1/kv/a", r#"{"value":"2","guard":""}"#, "guard: expected the `grant`"),
        ("PUT /v1/kv/a", r#"{"value":"2"}{"guard":""}"#, "trailing characters"),
        ("PUT /v1/kv/a", r#"{"value":"2","value":"3"}"#, "duplicate field"),
        ("PUT /v1/kv/a", r#"{"value":"2","value_base64":""}"#, "not both"),
        ("PUT /v1/kv/a", r#"{"value":2}"#, "expected a string"),
        ("PUT /v1/kv/a", r#"{"value_base64":"!"}"#, "not base64"),
        ("PUT /v1/kv/a", "value=2", "a JSON object"),
        ("PUT /v1/kv/a", "", "give value"),
        ("PUT /v1/kv/a?if_value=0", r#"{"value":"2"}"#, "takes no query"),
        ("DELETE /v1/kv/a", r#"{"if_value":"0"}"#, "takes no body"),
        ("DELETE /v1/kv/a?guard=", "", "expected the `grant`"),
        ("DELETE /v1/kv/a?if_value=%FF", "", "not UTF-8"),
        ("DELETE /v1/kv/", "", "empty"),
        ("GET /v1/kv/a?consistency=strong", "", "not a consistency level"),
        ("GET /v1/kv/a?consistency=follower", "", "consistency=linearizable at a follower's address"),
        ("GET /v1/kv/a?consistency=leader-lease&max_age_ms=5", "", "no other level"),
        ("GET /v1/kv/a?consistency=session", "", "needs min_revision"),
        ("GET /v1/kv/a?max_age_ms=5", "", "no other level"),
        ("POST /v1/locks/", "", "empty"),
        ("POST /v1/locks/a", r#"{"id":"1"}"#, "random UUID"),
        ("POST /v1/locks/a", r#"{"ttl_ms":10}"#, "lease_ttl_min"),
        ("POST /v1/locks/a", r#"{"wait_ms":-1}"#, "wait_ms"),
        ("POST /v1/locks/a", r#"{"permits":0}"#, "permits is 0"),
    ] {
        let message = curl.with(&["-d", body]).call(request).fails(400, "invalid");
        assert!(message.contains(cause), "{request} {body}: {message}");
    }
    for header in ["Quorate-Guard-Bin: YQ", "If-Match: 1"] {
        curl.with(&["-H", header]).call("DELETE /v1/kv/a").fails(400, "invalid");
    }
    assert_eq!(curl.call("GET /v1/kv/a").ok()["header"]["revision"], before["header"]["revision"]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_the_member_apply() {
    needs::require!(tool("curl"));
    let cluster = embedded::start_with(1, |config| {
        let limits = &mut config.limits;
        (limits.key_bytes_max, limits.value_bytes_max, limits.request_bytes_max) = (100, 100, 10_000);
    });
    let cluster = cluster.await.unwrap();
    for (bytes, limit) in [(101, "value_bytes_max"), (20_000, "request body")] {
        let answer =
            Curl::to(&cluster.endpoints()[0]).send("PUT /v1/kv/a", json!({ "value": "x".repeat(bytes) }));
        assert!(answer.fails(413, "too_large").contains(limit), "{answer:?}");
    }
}
