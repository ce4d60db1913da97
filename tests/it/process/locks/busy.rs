//! `--busy-exit-code`.

use std::time::Duration;

use super::candidate::{Candidate, NAME, one_member};
use crate::support::{SOON, cli, eventually, load::connect, ports};

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_busy_lock_has_an_exit_code_of_its_own() {
    let mut cluster = one_member().await;
    let job = ["--busy-exit-code", "75", "--", "false"];
    let lock = |wait| [&["lock", NAME, "--wait", wait], &job[..]].concat();
    cluster.cli(&lock("0s")).expect(1);

    let client = connect(&cluster);
    let _held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    cluster.cli(&lock("0s")).expect(75);
    eventually("the cluster answers within --wait", SOON, async || match cluster.cli(&lock("300ms")) {
        done if done.code == Some(3) => Err(done.stderr),
        done => Ok(done.expect(75)),
    })
    .await;
    eventually("the time is up before the first answer", SOON, async || match cluster.cli(&lock("1ms")) {
        done if done.code == Some(3) => Err(done.stderr),
        done => Ok(done.expect(75)),
    })
    .await;
    cluster.cli(&[&["elect", NAME, "value", "--wait", "0s"], &job[..]].concat()).expect(75);
    cluster.cli(&["lock", NAME, "--wait", "0s", "--busy-exit-code", "0", "--", "false"]).expect(0);

    // Neither an unhealthy service nor an outage is a busy lock.
    cluster.cli(&["lock", NAME, "--wait", "0s", "--busy-exit-code", "75", "--health", "false"]).expect(3);
    cluster.kill(1);
    cluster.cli(&[&["--timeout", "200ms"], &lock("0s")[..]].concat()).expect(3);
    let standby = ["elect", NAME, "value", "--http", "127.0.0.1:0", "--timeout", "200ms", "--wait", "500ms"];
    cluster.cli(&[&standby[..], &job[..]].concat()).expect(3);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_outage_that_begins_during_the_wait_is_not_a_busy_lock() {
    let mut cluster = one_member().await;
    let client = connect(&cluster);
    let _held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    let lock = ["lock", NAME, "--timeout", "2s", "--wait", "6s", "--busy-exit-code", "75"];
    let mut waiter = Candidate::start(&cluster, &lock);
    // It says that it is queued or, on a very slow machine, that the member did not answer.
    waiter.says("quorate: ").await;
    cluster.kill(1);
    waiter.exits_with(3).await;
}

#[test_tag::tag(slow)]
#[test]
fn options_that_could_have_no_effect_are_refused() {
    for (arguments, named) in [
        ("--busy-exit-code 75", "--wait"),
        ("--wait 0s --busy-exit-code 256", "256"),
        ("--health-interval 1s", "--health"),
        ("--health true --health-failures 0", "--health-failures"),
        ("--health true --health-timeout 0s", "longer than 0"),
        ("--health true --health-start 1s", "COMMAND"),
        ("--health true --health-start 1s --health-external -- true", "--health-external"),
    ] {
        let arguments: Vec<_> = ["lock", NAME].into_iter().chain(arguments.split(' ')).collect();
        let endpoints = ["--endpoints", &ports::free_addr()];
        let done = cli::run(&[&endpoints[..], &arguments].concat()).expect(2);
        assert!(done.stderr.contains(named), "{done:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_wait_outlasts_an_outage() {
    let mut cluster = one_member().await;
    cluster.kill(1);
    let lock = ["lock", NAME, "--once-per", "1d", "--timeout", "1s", "--wait", "1m", "--", "true"];
    let mut job = Candidate::start(&cluster, &lock);
    job.says("trying again").await;
    cluster.launch(1, &[]);
    job.exits_with(0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_says_once_that_it_has_lost_the_cluster_and_once_that_it_is_back() {
    let mut cluster = one_member().await;
    let client = connect(&cluster);
    let _held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    let waiter = Candidate::start(&cluster, &["lock", NAME, "--ttl", "3s", "--", "true"]);
    waiter.says("1 ahead").await;
    cluster.kill(1);
    waiter.says("trying again").await;
    cluster.launch(1, &[]);
    waiter.says("the cluster responds again").await;
}
