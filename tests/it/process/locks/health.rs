//! `--health`, for `lock` and `elect`.

use std::time::Duration;

use rustix::process::Signal;

use super::{
    candidate::{Candidate, NAME, one_member, queue_of},
    command::is_running,
};
use crate::support::{SOON, eventually, load::connect};

/// The service is healthy while the file `healthy` exists. Each check adds a line to `checks`.
const CHECK: [&str; 8] = [
    "--health",
    "echo >> checks; test -e healthy",
    "--health-interval",
    "20ms",
    "--health-timeout",
    "1m",
    "--ttl",
    "10m",
];

fn lock<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [&["lock", NAME], &CHECK[..], arguments].concat()
}

async fn all_exit(pids: &[String]) {
    eventually("the processes exit", SOON, async || {
        let running = pids.iter().find(|pid| is_running(pid.parse().expect("a process id")));
        running.map_or(Ok(()), |pid| Err(format!("{pid} is running")))
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_lock_is_held_only_while_an_external_service_is_healthy() {
    let cluster = one_member().await;
    let job = ["--health-external", "--", "sh", "-c", "echo $$ > job; exec sleep 600"];
    let mut holder = Candidate::start(&cluster, &lock(&job));
    holder.lines("checks", 5).await;
    queue_of(&cluster, 0).await;
    assert!(!holder.file("job").exists());

    holder.create("healthy");
    let job = holder.lines("job", 1).await;
    holder.remove("healthy");
    holder.exits_with(3).await;
    holder.says("the service is unhealthy: the check exited with 1").await;
    all_exit(&job).await;
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_unhealthy_waiter_leaves_the_queue_and_comes_back() {
    let cluster = one_member().await;
    let client = connect(&cluster);
    let held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    let mut waiter = Candidate::start(&cluster, &lock(&["--health-external", "--", "sh", "-c", "exit 7"]));
    waiter.create("healthy");
    queue_of(&cluster, 2).await;
    waiter.remove("healthy");
    queue_of(&cluster, 1).await;
    held.release().await.expect("the lock is held");
    waiter.create("healthy");
    waiter.exits_with(7).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiter_whose_last_check_failed_passes_the_lock_on() {
    let cluster = one_member().await;
    let client = connect(&cluster);
    let held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    let job = ["--health-failures", "1000000", "--health-external", "--", "touch", "ran"];
    let waiter = Candidate::start(&cluster, &lock(&job));
    waiter.create("healthy");
    queue_of(&cluster, 2).await;
    waiter.remove("healthy");
    let checks = waiter.lines("checks", 1).await.len();
    waiter.lines("checks", checks + 2).await;
    held.release().await.expect("the lock is held");
    queue_of(&cluster, 0).await;
    assert!(!waiter.file("ran").exists());
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn only_failures_in_a_row_count() {
    let cluster = one_member().await;
    // Two of three checks fail, and after the ninth all do.
    let check = "echo >> checks; n=$(wc -l < checks); [ $((n % 3)) = 1 ] && [ $n -lt 9 ]";
    let arguments = ["lock", NAME, "--health", check, "--health-interval", "20ms", "--health-timeout", "1m"];
    let mut holder = Candidate::start(&cluster, &arguments);
    holder.exits_with(3).await;
    assert_eq!(holder.lines("checks", 0).await.len(), 10);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_gets_time_to_start_and_is_announced_once_it_is_healthy() {
    let cluster = one_member().await;
    let service = ["--health-start", "10m", "--", "sh", "-c", "echo $$ >> starts; exec sleep 600"];
    let leader = Candidate::with_http(&cluster, &[&CHECK[..], &service].concat());
    leader.lines("checks", 5).await;
    assert_eq!((leader.lines("starts", 1).await.len(), leader.token().await), (1, None));
    leader.create("healthy");
    let token = leader.leads_after(0).await;

    leader.remove("healthy");
    all_exit(&leader.lines("starts", 2).await[..1]).await;
    leader.create("healthy");
    leader.leads_after(token).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_never_becomes_healthy_gives_up_the_lock() {
    let cluster = one_member().await;
    Candidate::start(&cluster, &lock(&["--health-start", "100ms", "--", "sleep", "600"])).exits_with(3).await;
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_unhealthy_leader_hands_over_and_campaigns_again_when_it_recovers() {
    let cluster = one_member().await;
    let [first, second] = [(); 2].map(|()| Candidate::with_http(&cluster, &CHECK));
    first.create("healthy");
    let token = first.leads_after(0).await;
    second.create("healthy");
    first.remove("healthy");
    let token = second.leads_after(token).await;
    assert_eq!(first.token().await, None);
    first.create("healthy");
    second.remove("healthy");
    first.leads_after(token).await;
}

/// A check that hangs in two process groups, because `timeout` creates one of its own.
const HANGS: &str = "echo $$ >> pids; timeout 600 sh -c 'echo $$ >> pids; exec sleep 600'; true";

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_check_that_hangs_fails_and_is_killed() {
    let cluster = one_member().await;
    let arguments = ["lock", NAME, "--health", HANGS, "--health-timeout", "1s", "--health-interval", "20ms"];
    let waiter = Candidate::start(&cluster, &arguments);
    waiter.says("the check took longer than 1s").await;
    all_exit(&waiter.lines("pids", 2).await).await;
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_check_does_not_outlive_a_holder_that_is_killed() {
    let cluster = one_member().await;
    let waiter = Candidate::start(&cluster, &["lock", NAME, "--health", HANGS, "--health-timeout", "10m"]);
    let pids = waiter.lines("pids", 2).await;
    waiter.signal(Signal::KILL);
    all_exit(&pids).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_running_check_is_not_a_leftover_of_the_command() {
    let cluster = one_member().await;
    let job = "until [ -e done ]; do sleep 0.05; done; exit 7";
    let patient = ["lock", NAME, "--health", HANGS, "--health-timeout", "10m", "--grace", "10m"];
    let mut holder = Candidate::start(&cluster, &[&patient[..], &["--", "sh", "-c", job]].concat());
    let pids = holder.lines("pids", 2).await;
    holder.create("done");
    holder.exits_with(7).await;
    all_exit(&pids).await;
}
