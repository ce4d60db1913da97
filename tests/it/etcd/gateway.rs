//! The JSON gateway over HTTP/1.1.

use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt;

use crate::{
    api::server::{self, Member},
    support::embedded,
};

/// Sends a request and returns the connection, from which the caller reads the response.
async fn send(member: &Member, request: &str, body: &str) -> BufReader<TcpStream> {
    send_with(member, request, "Host: it", body).await
}

/// Like [`send`], with the given lines of headers.
async fn send_with(member: &Member, request: &str, headers: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(&member.address).await.expect("a connection");
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).await.expect("sent");
    BufReader::new(stream)
}

/// Returns the next message of a stream.
async fn next(lines: &mut Lines<BufReader<TcpStream>>) -> String {
    loop {
        let line = lines.next_line().await.expect("a line").expect("the stream is open");
        if line.starts_with('{') {
            return line;
        }
    }
}

/// Writes `count` 1 MB values under the key prefix `a`.
async fn put_megabytes(member: &Member, count: usize) {
    let client = embedded::connect([&member.address]);
    for number in 0..count {
        client.put(format!("a{number}"), vec![7; 1_000_000]).await.expect("a write");
    }
}

/// Sends a request and returns the response's status code and body.
async fn answer(member: &Member, request: &str, body: &str) -> (String, String) {
    let mut text = String::new();
    send(member, request, body).await.read_to_string(&mut text).await.expect("an answer");
    let (head, body) = text.split_once("\r\n\r\n").expect("HTTP headers");
    (head.split(' ').nth(1).expect("a status").to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_translated_in_both_directions() {
    let member = server::start().await;
    let (status, body) = answer(&member, "POST /v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#).await;
    assert!(status == "200" && body.contains(r#""revision":"2""#), "{status} {body}");
    let (_, body) = answer(&member, "POST /v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert!(body.contains(r#""value":"MQ==""#) && body.contains(r#""count":"1""#), "{body}");
    let (status, body) = answer(&member, "POST /v3/kv/put", "{}").await;
    let expected =
        r#"{"code":3,"error":"etcdserver: key is not provided","message":"etcdserver: key is not provided"}"#;
    assert_eq!((&*status, &*body), ("400", expected));
    assert_eq!(answer(&member, "POST /v3/kv/nonsense", "{}").await.0, "404");
    let (status, body) = answer(&member, "GET /health", "").await;
    assert_eq!((&*status, &*body), ("200", r#"{"health":"true","reason":""}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn older_paths_and_forms_are_served() {
    let member = server::start().await;
    let (status, body) =
        answer(&member, "POST /v3beta/kv/put", r#"{"key":"YQ==\n","value":"YWFh\nYmJi\n"}"#).await;
    assert_eq!(status, "200", "{body}");
    let (_, body) = answer(&member, "POST //v3/kv/range", r#"{"key":"YQ"}"#).await;
    assert!(body.contains(r#""value":"YWFhYmJi""#), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_is_a_stream_of_lines() {
    let member = server::start().await;
    let mut lines = send(&member, "POST /v3/watch", r#"{"create_request":{"key":"YQ=="}}"#).await.lines();
    let created = next(&mut lines).await;
    assert!(created.contains(r#""created":true"#), "{created}");
    answer(&member, "POST /v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#).await;
    let event = next(&mut lines).await;
    assert!(event.contains(r#""value":"MQ==""#), "{event}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fragments_stay_together_and_progress_follows_the_last_event() {
    let member = server::start().await;
    put_megabytes(&member, 6).await;
    let create = r#"{"create_request":{"key":"YQ==","range_end":"Yg==","start_revision":1,"fragment":true}}"#;
    let requests = [create, create, r#"{"progress_request":{}}"#].concat();
    let mut lines = send(&member, "POST /v3/watch", &requests).await.lines();
    let (mut events, mut unfinished) = (0, None);
    loop {
        let line: Value = serde_json::from_str(&next(&mut lines).await).expect("JSON");
        let (response, id) = (&line["result"], &line["result"]["watch_id"]);
        assert!(unfinished.is_none_or(|open: Value| open == *id), "watch {id} split another's fragments");
        unfinished = (response["fragment"] == true).then(|| id.clone());
        events += response["events"].as_array().map_or(0, Vec::len);
        if id == "-1" {
            break;
        }
    }
    assert_eq!(events, 2 * 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_may_exceed_the_default_grpc_size_limit() {
    let member = server::start().await;
    put_megabytes(&member, 5).await;
    let (status, body) = answer(&member, "POST /v3/kv/range", r#"{"key":"YQ==","range_end":"Yg=="}"#).await;
    assert!(status == "200" && body.len() > 5_000_000, "{status}, {} bytes", body.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_has_its_reason_in_a_header() {
    let member = server::start().await;
    let mut text = String::new();
    let mut connection = send(&member, "POST /v3/kv/put", r#"{"key":"YQ==","lease":7}"#).await;
    connection.read_to_string(&mut text).await.expect("an answer");
    assert!(text.contains("quorate-reason: lease_not_found"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_are_rejected_and_programs_are_served() {
    let member = server::start().await;
    let client = embedded::connect([&member.address]);
    let post = async |path: &str, headers: &str| {
        let mut text = String::new();
        let mut connection = send_with(&member, &format!("POST {path}"), headers, r#"{"key":"YQ=="}"#).await;
        connection.read_to_string(&mut text).await.expect("an answer");
        text
    };

    for headers in [
        "Host: it\r\nOrigin: https://page.example\r\nContent-Type: text/plain",
        "Host: it\r\nOrigin: null",
        "Host: it\r\nSec-Fetch-Site: cross-site",
        "Host: it\r\nSec-Fetch-Site: same-site",
        // After DNS rebinding, the page is on the member's own host.
        "Host: page.example\r\nOrigin: http://page.example",
    ] {
        for path in ["/v3/kv/put", "/v3beta/kv/put", "//v3//kv/put", "/v3/kv/range", "/v3/watch"] {
            let answer = post(path, headers).await;
            assert!(
                answer.starts_with("HTTP/1.1 403") && answer.contains("quorate-reason: web_page"),
                "{answer}"
            );
        }
    }
    assert!(client.get("a").await.expect("a read").kv.is_none());

    for headers in [
        "Host: it\r\nContent-Type: text/plain",
        "Host: it\r\nSec-Fetch-Site: none",
        // Node's `fetch` sends this header.
        "Host: it\r\nSec-Fetch-Mode: cors",
        "Host: balancer.example",
    ] {
        let answer = post("/v3/kv/put", headers).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{headers}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_page_cannot_imitate_a_grpc_call() {
    let member = server::start().await;
    let channel = Channel::from_shared(format!("http://{}", member.address)).expect("a URL").connect_lazy();
    let client = embedded::connect([&member.address]);

    // The second request is what a proxy for gRPC-Web forwards.
    for (content_type, is_served) in [("text/plain", false), ("application/grpc", true)] {
        let put_of_a = String::from("\0\0\0\0\x03\x0a\x01a");
        let request = http::Request::post("/etcdserverpb.KV/Put")
            .header("origin", "https://page.example")
            .header("content-type", content_type);

        let response = channel.clone().oneshot(request.body(Body::new(put_of_a)).expect("a request")).await;
        assert_eq!(response.expect("a response").status().is_success(), is_served);
        assert_eq!(client.get("a").await.expect("a read").kv.is_some(), is_served);
    }
}
