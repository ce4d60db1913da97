//! The smallest voter sets the cluster's limit, and `health` and `status` report every lasting refusal of writes.

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, http,
};

const DEGRADED: i32 = 1;

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_leader_keeps_to_the_limit_of_a_small_voter_that_is_down() {
    let mut cluster = Cluster::prepare(Spec::stable_leader()).await;
    cluster.launch(3, &["--index-bytes-max", "8KiB"]);
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
    for id in [1, 2] {
        eventually("the limit is known", SOON, async || {
            let status = cluster.cli_at(id, &["status", "-o", "json"]).expect(0).json();
            let limit = [&status[0]["index_bytes_max"], &status[0]["index_limited_by"]];
            if limit == [8192, 3] { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }
    eventually("the small member warns", SOON, async || match cluster.log(3) {
        log if log.contains("less memory for keys than another") => Ok(()),
        log => Err(log),
    })
    .await;
    cluster.stop(3);

    let put = |number: u32| cluster.cli(&["put", &format!("{number:05000}"), "v"]);
    [1, 2].into_iter().for_each(|number| drop(put(number).expect(0)));
    assert!(put(3).stderr.contains("index_bytes_max"));
    let status = cluster.cli(&["status"]).expect(0).stdout;
    assert!(status.contains("writes are refused: ") && status.contains("the limit of member 3"), "{status}");
    let health = cluster.cli(&["health"]).expect(DEGRADED).stdout;
    assert!(health.contains("index_bytes_max"), "{health}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn health_fails_during_an_alarm_and_at_the_limit_of_leases() {
    let flags = ["--leases-max", "1"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    for (action, code) in [("ACTIVATE", DEGRADED), ("DEACTIVATE", 0)] {
        let body = format!(r#"{{"action":"{action}","memberID":1,"alarm":"NOSPACE"}}"#);
        assert_eq!(http::gateway(cluster.client_addr(1), "maintenance/alarm", &body).await.unwrap().0, 200);
        cluster.cli(&["health"]).expect(code);
    }
    cluster.cli(&["lease", "grant", "--ttl", "1h"]).expect(0);
    assert!(cluster.cli(&["health"]).expect(DEGRADED).stdout.contains("leases_max"));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn health_fails_if_the_endpoints_belong_to_two_clusters() {
    let alone = || Cluster::start(Spec { members: 1, ..Spec::default() });
    let (one, other) = tokio::join!(alone(), alone());
    let both = format!("{},{}", one.client_addr(1), other.client_addr(1));
    let health = cli::run(&["--endpoints", &both, "health"]).expect(3);
    assert!(health.stderr.contains("cluster"), "{health:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_leader_warns_that_a_new_member_has_too_little_memory_to_vote() {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", &"k".repeat(2000), "v"]).expect(0);
    cluster.launch_joining(2, 1, &["--index-bytes-max", "1KiB"]);
    let is_warning = |line: &&str| line.contains("WARN") && line.contains("member 2's index_bytes_max");
    let warnings = || cluster.log(1).lines().filter(is_warning).count();
    eventually("the leader warns", SOON, async || (warnings() > 0).then_some(()).ok_or(String::new())).await;
    // The leader tries four times a second.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(warnings(), 1);
}
