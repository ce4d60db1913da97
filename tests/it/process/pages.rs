//! Tests the health and metrics endpoints over HTTP/1.1.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

/// Requests a page, and returns the status code and body.
async fn request(cluster: &Cluster, id: u64, method: &str, path: &str) -> (u16, String) {
    http::request(cluster.client_addr(id), method, path).await.expect("an answer")
}

/// Requests a page until its status code is `expected`, and returns the body. Retrying is necessary because
/// delayed heartbeats on a busy machine can make a member briefly unready.
async fn answer_with(cluster: &Cluster, id: u64, path: &str, expected: u16) -> String {
    eventually("the page has the expected status", SOON, async || {
        match request(cluster, id, "GET", path).await {
            (code, text) if code == expected => Ok(text),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn probes_report_whether_a_member_is_alive_and_ready() {
    let mut cluster = Cluster::three().await;
    assert_eq!(request(&cluster, 1, "GET", "/livez").await, (200, "ok\n".to_owned()));
    assert_eq!(answer_with(&cluster, 1, "/readyz?sync", 200).await, "ok\n");
    let checks = answer_with(&cluster, 2, "/readyz?verbose", 200).await;
    assert!(
        checks.starts_with("[+] member: ok\n[+] health: ok\n[+] recovery: ok\n[+] leader: ok\n"),
        "{checks}"
    );
    let (code, text) = request(&cluster, 1, "GET", "/console").await;
    assert!(code == 404 && text.contains("/readyz"), "{code} {text}");
    assert_eq!(request(&cluster, 1, "POST", "/quorate.v1.Kv/Range").await.0, 405);

    cluster.kill(1);
    cluster.kill(2);
    let text = answer_with(&cluster, 3, "/readyz", 503).await;
    assert!(text.contains("[-]"), "{text}");
    assert_eq!(request(&cluster, 3, "GET", "/livez").await.0, 200, "liveness must not need a quorum");
}

/// A single member must stay ready even though it has no followers to confirm its leadership.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_single_member_stays_ready() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    answer_with(&cluster, 1, "/readyz", 200).await;
    let election_timeouts = Duration::from_secs(2);
    let began = Instant::now();
    while began.elapsed() < election_timeouts {
        assert_eq!(request(&cluster, 1, "GET", "/readyz").await, (200, "ok\n".to_owned()));
        sleep(Duration::from_millis(50)).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn prometheus_can_read_the_metrics() {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    cluster.cli(&["put", "a", "b"]).expect(0);
    let leader = cluster.leader().await;
    cluster.cli_at(leader, &["put", "a", "b", "--lease", "7"]).expect(1);
    answer_with(&cluster, leader, "/readyz", 200).await;
    let (code, page) = request(&cluster, leader, "GET", "/metrics").await;
    assert_eq!(code, 200);
    let value = |name: &str| {
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {name} in\n{page}")).parse::<f64>().expect("a number")
    };
    assert_eq!((value("quorate_is_leader"), value("quorate_ready"), value("quorate_keys")), (1.0, 1.0, 1.0));
    assert!(value("quorate_request_duration_seconds_count{kind=\"write\"}") >= 1.0);
    assert!(value("process_resident_memory_bytes") > 1e6);
    assert_eq!(value("quorate_errors_total{reason=\"lease_not_found\"}"), 1.0);
    assert_eq!(value("etcd_mvcc_db_total_size_in_bytes"), value("quorate_state_size_bytes"));
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    for sample in samples {
        let name = sample.split(['{', ' ']).next().expect("a name");
        let family =
            ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
        let described = |family: &str| page.contains(&format!("# HELP {family} "));
        assert!(described(family) || described(name), "{name} has no help text");
    }
}
