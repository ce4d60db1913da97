//! Locks and elections.

use std::{
    fs,
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Curl, member};
use crate::support::{
    SOON, cli,
    cluster::{Cluster, HANG_MS, Spec},
    eventually, needs,
};

const ACQUIRE: &str = "POST /v1/locks/jobs/a";
const LONG_MS: u64 = 600_000;

fn hold(curl: &Curl) -> Value {
    curl.send(ACQUIRE, json!({ "ttl_ms": LONG_MS, "value": "first" })).ok()
}

fn grant(held: &Value) -> Value {
    json!({ "grant": held["grant"] })
}

fn with_id(digit: &str) -> Value {
    json!({ "ttl_ms": LONG_MS, "id": digit.repeat(16) })
}

async fn queue_has(curl: &Curl, name: &str, entries: usize) {
    eventually("the length of the queue", SOON, async || {
        let queue = curl.call(&format!("GET /v1/locks/{name}")).ok();
        (queue["entries"].as_array().unwrap().len() == entries).then_some(()).ok_or(queue.to_string())
    })
    .await;
}

#[track_caller]
fn assert_lost(curl: &Curl, held: &Value) {
    curl.send("POST /v1/renew", grant(held)).fails(409, "lock_lost");
    curl.send("PUT /v1/kv/a", json!({ "value": "late", "guard": held["grant"] })).fails(409, "lock_lost");
    curl.call(&format!("DELETE /v1/kv/a?guard={}", held["grant"].as_str().unwrap())).fails(409, "lock_lost");
    curl.send("POST /v1/release", grant(held)).fails(409, "lock_lost");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_leads_the_election_and_excludes_other_kinds_of_client() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    let command =
        || cli::run(&["lock", "jobs/a", "--endpoints", &curl.address, "--wait", "0s", "--", "echo", "ran"]);
    let held = hold(&curl);
    assert_eq!(curl.send("POST /v1/renew", grant(&held)).ok()["valid_ms"], LONG_MS * 95 / 100);
    assert_eq!(curl.call("GET /v1/elections/jobs/a").ok()["leader"]["value"], "first");
    assert_eq!(command().stdout, "");
    curl.send("POST /v1/release", grant(&held)).ok();
    assert_eq!(curl.call("GET /v1/elections/jobs/a").ok()["leader"], Value::Null);
    assert_eq!(command().stdout, "ran\n");

    let _lock = cluster.node(1).lock("jobs/a").await.unwrap();
    curl.call(ACQUIRE).fails(423, "lock_busy");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_overwritten_key_blocks_the_lock_until_its_holder_gives_it_up() {
    needs::require!(tool("curl"));
    let (cluster, curl) = member().await;
    for ending in ["release", "withdraw", "renew"] {
        let held = curl.send(ACQUIRE, with_id("1")).ok();
        let key = held["owner_key"].as_str().unwrap().to_owned();
        cluster.node(1).put(key, "").ttl(Duration::from_millis(LONG_MS)).await.unwrap();
        curl.call(ACQUIRE).fails(423, "lock_busy");

        match ending {
            "release" => drop(curl.send("POST /v1/release", grant(&held)).ok()),
            "withdraw" => drop(curl.call(&format!("DELETE /v1/locks/jobs/a?id={}", "1".repeat(16))).ok()),
            _ => drop(curl.send("POST /v1/renew", grant(&held)).fails(409, "lock_lost")),
        }
        queue_has(&curl, "jobs/a", 0).await;
        assert_lost(&curl, &held);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn shared_locks_and_semaphores_have_several_holders() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let shared = |shared| curl.send(ACQUIRE, json!({ "ttl_ms": LONG_MS, "shared": shared })).status;
    assert_eq!([true, true, false].map(shared), [200, 200, 423]);
    let permit =
        |permits| curl.send("POST /v1/locks/b", json!({ "ttl_ms": LONG_MS, "permits": permits })).status;
    assert_eq!([2, 2, 2].map(permit), [200, 200, 423]);
    queue_has(&curl, "b", 2).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_has_expired_or_was_deleted_or_released_is_lost() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let expired = curl.send(ACQUIRE, json!({ "ttl_ms": 2000 })).ok();
    queue_has(&curl, "jobs/a", 0).await;
    assert_lost(&curl, &expired);

    let deleted = hold(&curl);
    curl.call(&format!("DELETE /v1/kv/{}", deleted["owner_key"].as_str().unwrap())).ok();
    assert_lost(&curl, &deleted);

    let released = curl.send(ACQUIRE, with_id("1")).ok();
    curl.send("POST /v1/release", grant(&released)).ok();
    let on_same_lease = curl.send(ACQUIRE, with_id("1")).ok();
    assert_lost(&curl, &released);
    curl.send("POST /v1/renew", grant(&on_same_lease)).ok();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_whose_key_has_moved_to_another_lease_is_not_renewed() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let moved = hold(&curl);
    let put = format!("PUT /v1/kv/{}", moved["owner_key"].as_str().unwrap());
    curl.send(&put, json!({ "value": "", "ttl_ms": LONG_MS })).ok();
    curl.send("POST /v1/renew", grant(&moved)).fails(409, "lock_lost");
    let rival = hold(&curl);
    curl.send("POST /v1/renew", grant(&rival)).ok();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_can_outlast_the_time_to_live() {
    needs::require!(tool("curl"));
    let (_cluster, curl) = member().await;
    let (held, sent, waiter) = (hold(&curl), Instant::now(), curl.clone());
    let waiting =
        thread::spawn(move || waiter.send(ACQUIRE, json!({ "ttl_ms": 3000, "wait_ms": u64::MAX })).ok());
    queue_has(&curl, "jobs/a", 2).await;
    curl.send(ACQUIRE, json!({ "wait_ms": 4000 })).fails(423, "lock_busy");
    curl.send("POST /v1/release", grant(&held)).ok();

    let valid = Duration::from_millis(waiting.join().unwrap()["valid_ms"].as_u64().unwrap());
    assert!(valid > Duration::from_secs(6), "{valid:?} counts from the request");
    queue_has(&curl, "jobs/a", 0).await;
    assert!(sent.elapsed() > valid, "the lock has ended within {valid:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_hangs_up_leaves_the_queue() {
    needs::require!(curl_with_http2());
    let (_cluster, curl) = member().await;
    hold(&curl);
    for version in ["--http1.1", "--http2-prior-knowledge"] {
        let body = json!({ "ttl_ms": LONG_MS, "wait_ms": LONG_MS }).to_string();
        let mut waiter =
            curl.with(&[version, "-d", &body]).command(ACQUIRE).stdout(Stdio::null()).spawn().unwrap();
        queue_has(&curl, "jobs/a", 2).await;
        waiter.kill().unwrap();
        waiter.wait().unwrap();
        queue_has(&curl, "jobs/a", 1).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_id_finds_its_place_and_its_grant_on_another_member() {
    needs::require!(tool("curl"));
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let [healthy, paused] = [leader, follower].map(|id| Curl::to(cluster.client_addr(id)));
    let held = hold(&healthy);
    paused.send(ACQUIRE, with_id("1")).fails(423, "lock_busy");
    healthy.send(ACQUIRE, with_id("2")).fails(423, "lock_busy");
    cluster.pause(follower);
    healthy.send(ACQUIRE, with_id("1")).fails(423, "lock_busy");
    healthy.send("POST /v1/release", grant(&held)).ok();

    healthy.send(ACQUIRE, with_id("2")).fails(423, "lock_busy");
    let next = healthy.send(ACQUIRE, with_id("1")).ok();
    cluster.resume(follower);
    cluster.wait_ready(follower).await;
    assert_eq!(paused.send(ACQUIRE, with_id("1")).ok()["grant"], next["grant"]);

    for was_queued in [true, false] {
        assert_eq!(healthy.call("DELETE /v1/locks/jobs/a?id=2222222222222222").ok()["withdrawn"], was_queued);
    }
    queue_has(&healthy, "jobs/a", 1).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_renewal_does_not_wait_for_a_write_that_the_leader_has_yet_to_apply() {
    needs::require!(tool("curl"));
    // With these timeouts, a leader whose disk hangs stays in office for 8 s.
    let flags = ["--election-timeout-min", "3s", "--election-timeout-max", "4s"].map(str::to_owned).to_vec();
    let delays = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec { flags, ..Spec::default() }, delays.path()).await;
    let id = cluster.leader().await;
    let [leader, follower] = [id, id % 3 + 1].map(|id| Curl::to(cluster.client_addr(id)));
    let has_write = |curl: &Curl| curl.call("GET /v1/kv/slow?consistency=eventual").status == 200;
    let (held, delay, writer) = (hold(&leader), delays.path().join(id.to_string()), leader.clone());
    // The first renewal under a new leader can need a log entry.
    leader.send("POST /v1/renew", grant(&held)).ok();

    fs::write(&delay, HANG_MS).unwrap();
    let writing = thread::spawn(move || writer.send("PUT /v1/kv/slow", json!({ "value": "" })));
    eventually("the write is committed", SOON, async || {
        has_write(&follower).then_some(()).ok_or("the key is missing".to_owned())
    })
    .await;
    leader.send("POST /v1/renew", grant(&held)).ok();
    assert!(!has_write(&leader));

    fs::remove_file(delay).unwrap();
    writing.join().unwrap();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lags_does_not_renew_a_lock_that_was_deleted() {
    needs::require!(tool("curl"));
    let delays = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec::stable_leader(), delays.path()).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let [healthy, lagging] = [leader, follower].map(|id| Curl::to(cluster.client_addr(id)));
    let held = hold(&healthy);
    let entry = format!("/v1/kv/{}", held["owner_key"].as_str().unwrap());
    lagging.send("POST /v1/renew", grant(&held)).ok();

    fs::write(delays.path().join(follower.to_string()), HANG_MS).unwrap();
    healthy.call(&format!("DELETE {entry}")).ok();
    let status = lagging.send("POST /v1/renew", grant(&held)).status;
    assert!([503, 504].contains(&status), "{status}");
    lagging.call(&format!("GET {entry}?consistency=eventual")).ok();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_ends_in_time_while_no_write_can_commit() {
    needs::require!(tool("curl"));
    let delays = tempfile::tempdir().unwrap();
    let mut spec = Spec::stable_leader();
    spec.flags.extend(["--default-timeout", "1h", "--timeout-max", "1h"].map(String::from));
    let cluster = Cluster::start_with_sync_delays(spec, delays.path()).await;
    let curl = Curl::to(cluster.client_addr(cluster.leader().await));
    for id in cluster.ids() {
        fs::write(delays.path().join(id.to_string()), HANG_MS).unwrap();
    }
    let answer = curl.send(ACQUIRE, json!({ "wait_ms": 500 }));
    assert!(
        answer.status == 504 && answer.json.to_string().contains("waiting for the lock"),
        "{}",
        answer.json
    );
}
