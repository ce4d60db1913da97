//! `quorate bench` on real processes: its measurements, its output, and the options that it
//! refuses. Performance itself is not tested.

use serde_json::Value;

use crate::support::{
    cli::{self, Done},
    cluster::{Cluster, Spec},
};

/// The fields of the JSON report that scripts rely on.
const CONTRACT: [&str; 12] = [
    "workload",
    "clients",
    "ops",
    "ops_per_s",
    "errors",
    "p50_ms",
    "p95_ms",
    "p99_ms",
    "p999_ms",
    "max_ms",
    "server_cpu_us_per_op",
    "client_cpu_us_per_op",
];

/// Runs a short benchmark with a few clients.
fn bench(cluster: &Cluster, arguments: &[&str]) -> Done {
    let short = ["bench", "--duration", "1s", "--warmup", "200ms", "--clients", "4", "--connections", "2"];
    cluster.cli(&[&short[..], &["--keys", "200", "-o", "json"], arguments].concat())
}

fn number(report: &Value, field: &str) -> f64 {
    report[field].as_f64().unwrap_or_else(|| panic!("`{field}` is not a number: {report}"))
}

/// Checks that all fields exist, and that the figures are consistent.
fn assert_sane(report: &Value) {
    for field in CONTRACT {
        assert!(report.get(field).is_some(), "`{field}` is missing: {report}");
    }
    let latencies = ["p50_ms", "p95_ms", "p99_ms", "p999_ms", "max_ms"].map(|field| number(report, field));
    assert!(latencies[0] > 0.0 && latencies.is_sorted(), "{report}");
    let (ops, seconds) = (number(report, "ops"), number(report, "duration_s"));
    assert!(ops > 0.0 && (number(report, "ops_per_s") - ops / seconds).abs() < 1.0, "{report}");
    assert!(number(report, "client_cpu_us_per_op") > 0.0, "{report}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn every_workload_is_measured_without_an_error() {
    let cluster = Cluster::three().await;
    let pids: Vec<_> = cluster.ids().iter().map(|id| cluster.pid(*id).to_string()).collect();
    let runs: [&[&str]; 20] = [
        &["put", "--distribution", "zipf"],
        &["get"],
        &["get", "--consistency", "eventual", "--route", "follower"],
        &["get", "--plain", "--route", "leader"],
        &["mixed", "--retry"],
        &["txn"],
        &["txn", "--plain"],
        &["lock"],
        &["watch", "--rate", "50"],
        &["scan", "--consistency", "bounded", "--max-age", "5s"],
        &["bulk", "--value-size", "64KiB"],
        &["pipeline"],
        &["lease"],
        &["renew"],
        &["watch"],
        &["put", "--plain", "--route", "follower"],
        &["pipeline", "--plain"],
        &["get", "--pipeline", "--consistency", "lease"],
        &["mixed", "--plain", "--pipeline", "--rate", "500"],
        &["txn", "--plain", "--pipeline"],
    ];
    for run in runs {
        let report = bench(&cluster, &[run, &["--server-pids", &pids.join(",")]].concat()).expect(0).json();
        assert_sane(&report);
        assert_eq!(report["workload"], run[0]);
        assert_eq!(report["errors"], serde_json::json!({}), "{run:?}: {report}");
        assert!(number(&report, "server_cpu_us_per_op") > 0.0, "{run:?}: {report}");
        let memory = report["server_rss_bytes"].as_array().expect("an array");
        assert!(memory.len() == 3 && memory.iter().all(|bytes| bytes.as_u64() > Some(1 << 20)), "{report}");
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn writes_locks_renewals_and_watches_go_through_followers_in_etcds_api() {
    let cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).expect("a follower");
    let endpoint = cluster.client_addr(follower);

    // An event of 64 KiB spans several frames of HTTP/2.
    for run in ["put", "lock", "renew", "watch", "watch --value-size 64KiB"] {
        let line = format!(
            "bench {run} --etcd {endpoint} --route follower --clients 2 --duration 1s --warmup 0s -o json"
        );
        let report = cli::run(&line.split(' ').collect::<Vec<_>>()).expect(0).json();

        assert_sane(&report);
        assert_eq!(report["route"], "follower", "{report}");
        assert_eq!(report["errors"], serde_json::json!({}), "{report}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_heading_names_the_level_and_the_route() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let line = "bench get --consistency eventual --route 1 --clients 2 --keys 1 --duration 300ms --warmup 0s";
    let text = cluster.cli(&line.split(' ').collect::<Vec<_>>());
    assert!(text.stdout.starts_with("get, eventual, route 1, 2 clients"), "{text:?}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_locks_is_reported_and_limited_to_that_of_the_clients() {
    let cluster = Cluster::three().await;
    assert_eq!(bench(&cluster, &["lock", "--locks", "4"]).json()["locks"], 4);
    let text = cluster.cli(&[
        "bench",
        "lock",
        "--locks",
        "2",
        "--clients",
        "4",
        "--duration",
        "1s",
        "--warmup",
        "0s",
    ]);
    assert!(text.stdout.starts_with("lock, 2 locks, 4 clients"), "{text:?}");
    let refused = cluster.cli(&["bench", "lock", "--locks", "5", "--clients", "4"]).expect(2);
    assert!(refused.stderr.contains("--locks 5 is more than --clients 4"), "{refused:?}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn errors_are_counted_and_do_not_stop_the_run() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    cluster.kill(cluster.ids().into_iter().find(|id| *id != leader).expect("a follower"));
    // A third of the connections go to the dead member.
    let run = ["get", "--consistency", "eventual", "--connections", "3", "--clients", "6"];
    let report = bench(&cluster, &run).expect(0).json();
    assert_sane(&report);
    assert!(report["errors"]["connection"].as_u64() > Some(10), "{report}");
    assert!(
        number(&report, "ops") > number(&report["errors"], "connection"),
        "clients must back off after an error: {report}"
    );

    let dead = "127.0.0.1:1";
    let unreachable =
        ["--endpoints", dead, "-o", "json", "bench", "put", "--duration", "300ms", "--warmup", "0s"];
    let report = cli::run(&unreachable).expect(1).json();
    assert_eq!((&report["ops"], &report["p50_ms"]), (&0.into(), &Value::Null));
    assert!(report["errors"]["connection"].as_u64() > Some(0), "{report}");
    // The `get` benchmark fails to start, because it cannot preload its keys.
    cli::run(&["--endpoints", dead, "bench", "get", "--duration", "300ms"]).expect(3);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn an_open_loop_run_sustains_its_target_rate() {
    let cluster = Cluster::three().await;
    let report = bench(&cluster, &["get", "--rate", "100", "--duration", "3s"]).expect(0).json();
    assert_sane(&report);
    let (done, behind) = (number(&report, "ops"), number(&report, "behind"));
    assert!((250.0..=300.0).contains(&(done + behind)) && behind < 50.0, "{report}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_noop_server_is_measured_for_comparison() {
    let cluster = Cluster::three().await;
    let page = tempfile::NamedTempFile::new().expect("a file");
    let html = page.path().to_str().expect("a name");
    for run in [
        &["put", "--html", html][..],
        &["get", "--plain", "--consistency", "lease"],
        &["pipeline", "--plain"],
    ] {
        let report = bench(&cluster, &[run, &["--against-noop"]].concat()).expect(0).json();
        assert_sane(&report);
        assert_sane(&report["noop"]);
        assert_eq!(report["noop"]["errors"], serde_json::json!({}), "{report}");
        assert!(number(&report["noop"], "server_cpu_us_per_op") > 0.0, "{report}");
        for ratio in ["throughput", "p50", "p99"] {
            assert!(number(&report["ratios"], ratio) > 0.0, "{report}");
        }
    }
    let page = std::fs::read_to_string(page.path()).expect("the page");
    assert!(page.starts_with("<!doctype html>") && page.matches("<polyline").count() == 2, "{page}");
}

#[test_tag::tag(slow)]
#[test]
fn invalid_options_are_refused_with_a_reason() {
    for (line, why) in [
        ("put --consistency eventual", "--consistency does not apply to the put workload"),
        ("txn --route follower", "--route follower does not apply to the txn workload"),
        ("lock --rate 5", "--rate does not apply to the lock workload"),
        ("watch --plain", "the watch workload needs the Rust client"),
        ("renew --plain", "the renew workload needs the Rust client or --etcd"),
        ("lease --plain", "the lease workload needs the Rust client"),
        ("scan --etcd 127.0.0.1:2379", "the scan workload needs the Rust client"),
        ("get --etcd 127.0.0.1:2379 --consistency lease", "only the linearizable and eventual"),
        ("get --etcd 127.0.0.1:2379 --endpoints 127.0.0.1:1", "cannot be combined"),
        ("bulk --against-noop", "--against-noop supports put, get, mixed, txn and pipeline"),
        ("scan --pipeline", "--pipeline does not apply to the scan workload"),
        ("pipeline --etcd 127.0.0.1:2379", "etcd does not support pipelining"),
        ("put --server-pids 4194305", "there is no process 4194305"),
        ("put --endpoints nonsense", "is not an address"),
        ("put --html no/such/directory/page.html", "cannot write no/such/directory/page.html"),
        ("put --clients 0", "0 is not in 1..=100000"),
        ("put --duration 1ms", "between 100ms and 1day"),
        ("put --value-size 65MiB", "exceeds the maximum of 64MiB"),
        ("put --evidence", "--evidence does not apply to bench"),
        ("juggle", "invalid value 'juggle'"),
    ] {
        let arguments: Vec<_> = std::iter::once("bench").chain(line.split(' ')).collect();
        let done = cli::run(&arguments).expect(2);
        assert!(done.stderr.contains(why), "{line}: {done:?}");
    }
}
