//! Tests the guards and the API of `quorate console`. `tests/browser` tests its page.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, Stdio},
};

use quorate::{Client, KvApi, Op, Txn};
use serde_json::{Value, json};

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
};

/// Every route of the API, with parameters that would reveal or change the key `secret`.
const ROUTES: [&str; 15] = [
    "GET /api/tabs?",
    "GET /api/client-options?",
    "GET /api/members?",
    "GET /api/keys?",
    "GET /api/keys/value?key=secret",
    "GET /api/keys/download?key=secret",
    "GET /api/keys/history?key=secret",
    "GET /api/keys/writable?",
    "GET /api/watch?from=1",
    "GET /api/locks?",
    "GET /api/leases?",
    "GET /api/leases/keys?id=1",
    "POST /api/keys/write?",
    "POST /api/keys/outcome?",
    "GET /api/unknown?",
];

struct Console {
    child: Child,
    address: String,
    token: String,
}

struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Console {
    fn start(cluster: &Cluster, options: &[&str]) -> Console {
        let mut command = cli::command();
        command.args(["console", "--timeout", "30s", "--endpoints", cluster.client_addr(1)]).args(options);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let url = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let (address, token) = url.trim_start_matches("http://").split_once("/?token=").unwrap();
        Console { child, address: address.into(), token: token.into() }
    }

    /// Sends a request with exactly these headers. `line` is its method and its target.
    fn send(&self, line: &str, headers: &str, body: &Value) -> Reply {
        let mut connection = TcpStream::connect(&self.address).unwrap();
        connection.set_read_timeout(Some(SOON)).unwrap();
        let body = if line.starts_with("POST") { body.to_string() } else { String::new() };
        let rest =
            format!("connection: close\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
        connection
            .write_all(format!("{line} HTTP/1.1\r\n{headers}\r\n{rest}\r\n\r\n{body}").as_bytes())
            .unwrap();
        // The limit ends a stream of events, if a guard should let one start.
        let mut reply = String::new();
        connection
            .take(if line.contains("/watch") { 1000 } else { u64::MAX })
            .read_to_string(&mut reply)
            .unwrap();
        let (head, body) = reply.split_once("\r\n\r\n").unwrap();
        Reply { status: head[9..12].parse().unwrap(), head: head.into(), body: body.into() }
    }

    /// Sends a request as the page does.
    fn call(&self, line: &str, body: &Value) -> Reply {
        let headers = format!("host: {0}\r\norigin: http://{0}", self.address);
        self.send(&format!("{line}&token={}", self.token), &headers, body)
    }

    fn get(&self, target: &str) -> Value {
        let reply = self.call(&format!("GET /api{target}"), &Value::Null);
        assert_eq!(reply.status, 200, "{}", reply.body);
        serde_json::from_str(&reply.body).unwrap()
    }

    fn write(&self, edit: &Value) -> u16 {
        self.call("POST /api/keys/write?", edit).status
    }

    /// Follows `next` to the end of a listing. Returns the names, and the number of requests.
    fn list(&self, query: &str) -> (Vec<String>, usize) {
        let (mut names, mut from) = (Vec::new(), Some(String::new()));
        let mut requests = 0;
        while let Some(start) = from {
            let page = self.get(&format!("/keys?{query}&from={}", start.replace('\\', "%5C")));
            names.extend(
                page["entries"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|entry| entry["name"].as_str().unwrap().into()),
            );
            from = page["next"].as_str().map(str::to_owned);
            requests += 1;
        }
        (names, requests)
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn one_member() -> (Cluster, Client) {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = quorate::ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap();
    (cluster, client)
}

fn put(key: &str, mod_revision: u64, value: &str) -> Value {
    json!({"key": key, "mod_revision": mod_revision, "change": {"put": {"value": value, "lease": 0}}})
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_foreign_or_tokenless_request_changes_and_reveals_nothing() {
    let (cluster, client) = one_member().await;
    let revision = client.put("secret", "secret").await.unwrap().header.revision;
    let console = Console::start(&cluster, &["--allow-writes"]);
    let (Console { address, token, .. }, edit) = (&console, put("secret", revision, "changed"));
    let (own, valid) = (format!("host: {address}"), format!("token={token}"));
    let refusals = [
        (own.clone(), String::new(), 401),
        (own.clone(), "token=".into(), 401),
        (own.clone(), format!("token={}", &token[..31]), 401),
        (own.clone(), format!("token={}", "0".repeat(32)), 401),
        (own.clone(), format!("token={token}0"), 401),
        (format!("{own}\r\norigin: http://other.example"), valid.clone(), 403),
        (format!("{own}\r\norigin: http://127.0.0.1"), valid.clone(), 403),
        (format!("{own}\r\norigin: null"), valid.clone(), 403),
        ("host: other.example\r\norigin: http://other.example".into(), valid.clone(), 403),
        ("host: localhost.other.example".into(), valid.clone(), 403),
        ("host: other.example@localhost".into(), valid.clone(), 403),
        ("host: 192.0.2.1".into(), valid.clone(), 403),
        ("accept: */*".into(), valid.clone(), 403),
    ];
    for (headers, token, status) in &refusals {
        let replies = ROUTES.map(|route| console.send(&format!("{route}&{token}"), headers, &edit));
        for (route, reply) in ROUTES.iter().zip(&replies) {
            assert_eq!((reply.status, &reply.body), (*status, &replies[0].body), "{route}&{token} {headers}");
            assert!(!reply.body.contains("secret") && !reply.head.contains("access-control"));
        }
    }
    assert_eq!(client.get("secret").await.unwrap().kv.unwrap().mod_revision, revision);
    assert_eq!(console.write(&edit), 200, "the same edit succeeds if it passes the guards");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn static_files_need_no_token_but_the_right_host() {
    let (cluster, _) = one_member().await;
    let console = Console::start(&cluster, &[]);
    // A tunnel changes the port.
    let page = console.send("GET /", "host: localhost:8000", &Value::Null);
    assert_eq!(page.status, 200);
    assert!(
        page.head.contains("content-security-policy: default-src 'none'")
            && !page.body.contains(&console.token)
    );
    assert_eq!(console.send("GET /", "host: other.example", &Value::Null).status, 403);

    let taken = cluster.cli(&["console", "--listen", &console.address]).expect(3);
    assert!(taken.stderr.contains("change --listen"), "{}", taken.stderr);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_write_needs_the_option_and_the_current_revision() {
    let (cluster, client) = one_member().await;
    let revision = client.put("key", "first").await.unwrap().header.revision;
    assert_eq!(Console::start(&cluster, &[]).write(&put("key", revision, "read-only")), 403);

    let console = Console::start(&cluster, &["--allow-writes"]);
    assert_eq!(console.write(&put("key", 0, "created again")), 409);
    assert_eq!(console.write(&put("key", revision, r"\xff\x00")), 200);
    assert_eq!(console.write(&put("key", revision, "outdated")), 409);
    assert_eq!(console.write(&json!({"key": "key", "mod_revision": revision, "change": "delete"})), 409);
    assert_eq!(client.get("key").await.unwrap().value().unwrap()[..], *b"\xff\0");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_restoration_follows_the_rules_of_undo() {
    let (cluster, client) = one_member().await;
    let console = Console::start(&cluster, &["--allow-writes"]);
    let run = |lines: &[&str]| {
        for line in lines {
            cluster.cli(&Vec::from_iter(line.split(' '))).expect(0);
        }
    };
    let revision = || console.get("/keys/value?key=any")["revision"].clone();
    run(&["lease grant --id 7 --ttl 1h", "lease grant --id 8 --ttl 1h"]);

    // Each row has the put to restore, what happens before and after the page reads the key, and the response.
    let rows: [(&str, &[&str], &[&str], &str); 7] = [
        ("put a old", &["put a new", "del a"], &[], "revision"),
        ("put b old --lease 7", &["put b new", "del b"], &[], "revision"),
        ("put c old --lease 8", &["lease revoke 8"], &[], "its former lease has ended"),
        ("put d/7 old --lease 7", &["del d/7"], &[], "an entry of a lock"),
        ("put e old", &["del e", "put e leader --lease 7"], &[], "taken it over with its lease"),
        ("put f old", &["del f"], &["put f new", "del f"], "has changed since you read it"),
        ("put g old", &["put g new", "put g old"], &[], "already has this value"),
    ];
    for (put, before, after, expected) in rows {
        let key = put.split(' ').nth(1).unwrap();
        run(&[put]);
        let (to, old) = (revision(), client.get(key).await.unwrap().kv.unwrap());
        run(before);
        let seen = revision();
        run(after);

        let edit = json!({"key": key, "seen": seen, "mod_revision": 0, "change": {"restore": to}});
        let unwritten = revision();
        let reply = console.call("POST /api/keys/write?", &edit);
        assert!(reply.body.contains(expected), "{put}: {}", reply.body);
        if reply.status == 200 {
            let now = client.get(key).await.unwrap().kv.unwrap();
            assert_eq!((now.value, now.lease), (old.value, old.lease), "{put}");
        } else {
            assert_eq!(revision(), unwritten, "{put}");
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_listing_that_is_cut_continues_without_gaps_or_repeats() {
    let (cluster, client) = one_member().await;
    // These fill more chunks of a scan than one request reads.
    let padding = "-".repeat(8000);
    let large = (0..600).map(|i| format!("a/{i:03}{padding}"));
    let flat: Vec<_> = (0..250).map(|i| format!("{i:03}")).collect();
    let others = ["a", "a0", "b/c/needle", "b//"].map(str::to_owned);
    let keys: Vec<_> = large.chain(flat.iter().map(|name| format!("flat/{name}"))).chain(others).collect();
    for batch in keys.chunks(100) {
        let then_ops = batch.iter().map(|key| Op::put(key.clone(), "Value")).collect();
        client.txn_with(Txn { then_ops, ..Txn::default() }, Default::default()).await.unwrap();
    }
    let console = Console::start(&cluster, &[]);

    assert_eq!(console.list("").0, ["a", "a/", "a0", "b/", "flat/"]);
    assert_eq!(console.list("prefix=b/").0, ["/", "c/"]);
    assert_eq!(console.list("prefix=flat/").0, flat);
    assert_eq!(console.list("prefix=b/&search=value&in_values=true").0, ["/", "c/needle"]);
    let (found, requests) = console.list("search=NEEDLE");
    assert!(found == ["b/c/needle"] && requests > 1, "{found:?} after {requests} requests");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_the_keys_that_its_roles_allow_and_no_others() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    for line in [
        "put a/hidden 1",
        "put a/mine/1 1",
        "put b/mine 1",
        "put secret 1",
        "role add app",
        "role grant app read a/mine/ --prefix",
        "role grant app read b/ --prefix",
        "role grant app write secret",
        "user add app --role app",
        "user add root",
        "auth enable",
    ] {
        let mut command = cli::command();
        command.args(line.split(' ')).args(["--timeout", "30s", "--endpoints", cluster.client_addr(1)]);
        command.env("QUORATE_NEW_PASSWORD", "sesame");
        cli::finish(command).expect(0);
    }
    let console = Console::start(&cluster, &["--user", "app:sesame"]);
    assert_eq!(console.list("prefix=").0, ["a/", "b/"]);
    assert_eq!(console.list("prefix=a/").0, ["mine/"]);
    assert_eq!(console.list("search=e").0, ["a/mine/1", "b/mine"]);
    let refused = console.call("GET /api/keys/value?key=secret", &Value::Null);
    assert!(refused.body.contains("permission denied"), "{}", refused.body);

    let endpoints = format!("--endpoints {}", cluster.client_addr(1));
    assert_eq!(console.get("/client-options?"), json!([endpoints, "--user app"]), "without the password");
}
