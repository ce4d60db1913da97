//! Lists, watches, raw values and keys that expire.

use std::{fs, process::Command};

use quorate::{CallOptions, KvApi, LeaseApi};
use serde_json::{Value, json};

use super::{Curl, member};
use crate::support::{SOON, cli::Running, eventually, needs, ports, repository::root};

fn column(rows: &Value, pointer: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row.pointer(pointer).unwrap().clone()).collect()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn pages_show_one_revision_and_a_watch_goes_on_from_it() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    let node = cluster.node(1);
    for key in ["c/1", "c/2", "c/3", "d"] {
        node.put(key, "old").await.unwrap();
    }
    let first = curl.call("GET /v1/list/c/?limit=2").ok();
    node.delete("c/3").await.unwrap();
    node.put("c/4", "new").await.unwrap();
    let page = format!("?page={}", first["next_page"].as_str().unwrap());
    let second = curl.call(&format!("GET /v1/list/c/{page}")).ok();
    assert_eq!(column(&first["kvs"], "/key"), json!(["c/1", "c/2"]));
    assert_eq!((column(&second["kvs"], "/key"), second.get("next_page")), (json!(["c/3"]), None));
    curl.call(&format!("GET /v1/list/d{page}")).fails(400, "invalid");

    let watch = |after: &Value, wait: u32| {
        format!("GET /v1/watch/c/?prefix=true&after_revision={}&wait_ms={wait}", after["revision"])
    };
    let missed = curl.call(&watch(&second, 0)).ok();
    assert_eq!(column(&missed["events"], "/type"), json!(["delete", "put"]));
    let unrelated = node.put("d", "new").await.unwrap().header.revision;
    let quiet = curl.call(&watch(&missed, 100)).ok();
    assert_eq!((&quiet["events"], &quiet["revision"]), (&json!([]), &json!(unrelated)));

    let (waiter, request) = (curl.clone(), watch(&quiet, 600_000));
    let waiting = tokio::task::spawn_blocking(move || waiter.call(&request).ok());
    curl.send("PUT /v1/kv/c/5", json!({ "value": "" })).ok();
    assert_eq!(column(&waiting.await.unwrap()["events"], "/kv/key"), json!(["c/5"]));

    node.compact(unrelated, CallOptions::default()).await.unwrap();
    curl.call(&watch(&second, 0)).fails(410, "compacted");
    curl.call(&format!("GET /v1/list/c/{page}")).fails(410, "compacted");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_of_another_cluster_makes_the_client_start_again() {
    needs::require!(tool("curl"));
    let ((old, old_curl), (new, curl)) = (member().await, member().await);
    for key in ["c/1", "c/2"] {
        old.node(1).put(key, "old").await.unwrap();
    }
    let listed = old_curl.call("GET /v1/list/c/?limit=1").ok();
    let page = format!("GET /v1/list/c/?page={}", listed["next_page"].as_str().unwrap());
    let watch = format!("GET /v1/watch/?prefix=true&wait_ms=0&after_revision={}", listed["revision"]);
    let bound =
        format!("{watch}&cluster_id={}", listed["header"]["cluster_id"].to_string().trim_matches('"'));
    for request in [&page, &watch, &bound] {
        old_curl.call(request).ok();
        assert!(curl.call(request).fails(410, "compacted").contains("rebuilt"));
    }
    for key in ["c/1", "c/2", "c/3"] {
        new.node(1).put(key, "new").await.unwrap();
    }
    for request in [&page, &bound] {
        assert!(curl.call(request).fails(410, "compacted").contains("rebuilt"));
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_page_token_skips_no_key_that_extends_the_last_one() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    let keys = ["a", "a\0", "a\0b", "b"];
    for key in keys {
        cluster.node(1).put(key, "").await.unwrap();
    }

    let mut page = String::new();
    for key in keys {
        let listed = curl.call(&format!("GET /v1/list/?limit=1&page={page}")).ok();
        assert_eq!(column(&listed["kvs"], "/key"), json!([key]));
        page = listed["next_page"].as_str().unwrap_or_default().to_owned();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_page_of_a_long_listing_counts_the_keys_that_are_left() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    let node = cluster.node(1);
    let puts = (0..1500).map(|number| node.put(format!("c/{number:04}"), "").into_future());
    futures::future::try_join_all(puts).await.unwrap();

    let mut page = String::new();
    for left in [1500, 1100, 700, 300] {
        let listed = curl.call(&format!("GET /v1/list/c/?limit=400&page={page}")).ok();
        assert_eq!((&listed["count"], &listed["more"]), (&json!(left), &json!(left > 400)));
        page = listed["next_page"].as_str().unwrap_or_default().to_owned();
        node.delete(format!("c/{:04}", left - 1)).await.unwrap();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_key_expires_and_leaves_no_lease() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    curl.send("PUT /v1/kv/web", json!({ "value": "", "ttl_ms": 600_000, "if_value": "x" }))
        .fails(412, "condition_failed");
    curl.send("PUT /v1/kv/web", json!({ "value": "", "ttl_ms": 2000.5 })).fails(400, "invalid");
    curl.send("PUT /v1/kv/web", json!({ "value": "", "ttl_ms": 600_000 })).ok();
    let put = curl.send("PUT /v1/kv/web", json!({ "value": "", "ttl_ms": 2000.0 })).ok();
    let changes = curl.call(&format!("GET /v1/watch/web?after_revision={}", put["header"]["revision"])).ok();
    assert_eq!(changes["events"][0]["type"], "delete");
    assert_eq!(cluster.node(1).leases(0, 10, CallOptions::default()).await.unwrap().leases, []);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_raw_value_is_a_download_and_head_gives_its_length() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    cluster.node(1).put("a.html", "<h1>a</h1>").await.unwrap();
    assert_eq!(curl.call("GET /v1/raw/a.html").ok(), "<h1>a</h1>");
    let head = curl.with(&["-I"]).call("HEAD /v1/raw/a.html").head;
    for part in
        ["application/octet-stream", "attachment", "nosniff", "content-length: 10", "served: linearizable"]
    {
        assert!(head.contains(part), "{head}");
    }
    curl.call("GET /v1/raw/b").fails(404, "key_not_found");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn nginx_keeps_keys_intact() {
    needs::require!(tool("curl"), tool("nginx"));
    let ((cluster, direct), front, dir) = (member().await, ports::free_addr(), tempfile::tempdir().unwrap());
    let mut site = fs::read_to_string(root().join("deploy/nginx/members.conf"))
        .unwrap()
        .replace("127.0.0.1:8080", &front);
    for port in 7401..=7403 {
        site = site.replace(&format!("127.0.0.1:{port}"), &direct.address);
    }
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path tmp;"))
        .concat();
    let config = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{site} }}"
    );
    fs::write(dir.path().join("nginx.conf"), config).unwrap();
    let _nginx = Running(
        Command::new("nginx")
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(dir.path())
            .spawn()
            .unwrap(),
    );
    eventually("nginx listens", SOON, async || {
        std::net::TcpStream::connect(&front).map_err(|error| error.to_string())
    })
    .await;

    let curl = Curl::to(&format!("{front}/store"));
    for (path, key) in [("/a", "/a"), ("a//b", "a//b"), ("a%2F..%2Fb", "a/../b"), ("50%25%20%3F", "50% ?")] {
        curl.send(&format!("PUT /v1/kv/{path}"), json!({ "value": path })).ok();
        assert_eq!(cluster.node(1).get(key).await.unwrap().text(), Ok(Some(path)));
        assert_eq!(curl.call(&format!("GET /v1/raw/{path}?consistency=log")).ok(), path);
    }
}
