//! Tests that an overloaded member still does useful work and recovers immediately. All thresholds
//! are ratios within one run, so they do not depend on the machine's speed.

use crate::support::cluster::{Cluster, Spec};

/// Runs `quorate bench` with a one-second timeout, and returns the successful operations per second. The
/// clients pipeline their calls in order to generate enough load to overload the member.
fn goodput(cluster: &Cluster, arguments: &str) -> f64 {
    let fixed = "--timeout 1s bench put --plain --pipeline --connections 16 --keys 1000 -o json";
    let arguments: Vec<_> = fixed.split(' ').chain(arguments.split(' ')).collect();
    let report = cluster.cli(&arguments).json();
    println!("{}/s with {} clients, errors: {}", report["ops_per_s"], report["clients"], report["errors"]);
    report["ops_per_s"].as_f64().unwrap_or(0.0)
}

/// Regression: under overload, every request waited in the queue until its client had timed out.
#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_does_useful_work_under_overload_and_recovers() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let normal = "--clients 200 --warmup 500ms --duration 2s";
    let before = goodput(&cluster, normal);
    let burst = goodput(&cluster, "--clients 8000 --warmup 3s --duration 3s");
    let after = goodput(&cluster, normal);
    assert!(burst > before / 4.0, "{before}/s before, {burst}/s with 8,000 clients");
    assert!(after > before / 4.0, "{before}/s before, {after}/s after the burst");
}

/// Regression: each waiter read all entries ahead of it, so handovers slowed down as the queue grew.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_long_queue_does_not_stall_its_lock() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let bench = |clients, warmup| {
        let fixed = ["--timeout", "60s", "bench", "lock", "--duration", "3s", "-o", "json"];
        let report = cluster.cli(&[&fixed[..], &["--clients", clients, "--warmup", warmup]].concat()).json();
        report["ops_per_s"].as_f64().unwrap_or(0.0)
    };
    // The warm-up lets the queue form. Other work on the machine can spoil a round, but not all of them.
    let rounds = ["4s", "8s", "16s"].into_iter().map(|warmup| (bench("50", "0s"), bench("1000", warmup)));
    let mut rounds =
        rounds.inspect(|(short, long)| println!("{short}/s with 50 waiters, {long}/s with 1,000"));
    assert!(rounds.any(|(short, long)| long > short / 10.0), "handovers slow down as the queue grows");
}
