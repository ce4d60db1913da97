//! The waits of `lock` and `elect`: each names the error that it waits on, and ends at a signal.

use quorate::{CallOptions, Client, KeyRange, KvApi};
use rustix::process::Signal;

use super::candidate::{Candidate, NAME, one_member, queue_of};
use crate::support::{
    cluster::{Cluster, Spec},
    load::connect,
};

/// The error of a full index names this limit.
const FULL: &str = "index_bytes_max";

async fn small_member() -> (Cluster, Client) {
    let mut spec = Spec { members: 1, ..Spec::default() };
    spec.flags.extend(["--index-bytes-max".to_owned(), "64KiB".to_owned()]);
    let cluster = Cluster::start(spec).await;
    let client = connect(&cluster);
    (cluster, client)
}

async fn fill_index(client: &Client) {
    let mut number = 0;
    while client.put(format!("fill/{number:04000}"), "").await.is_ok() {
        number += 1;
    }
}

async fn free_index(client: &Client) {
    let revision = client.delete(KeyRange::prefix("fill/")).await.unwrap().header.revision;
    client.compact(revision, CallOptions::default()).await.unwrap();
}

/// Starts a periodic job, which creates the file `began`, and exits with `code` once the file `end` exists.
fn periodic(cluster: &Cluster, options: &[&str], code: u8) -> Candidate {
    let lock = ["lock", NAME, "--once-per", "100years", "--job", "report", "--ttl", "1h", "--quiet"];
    let script = format!("echo > began; until [ -e end ]; do sleep 0.02; done; exit {code}");
    Candidate::start(cluster, &[&lock[..], options, &["--", "sh", "-c", &script]].concat())
}

async fn running(cluster: &Cluster, options: &[&str], code: u8) -> Candidate {
    let job = periodic(cluster, options, code);
    job.lines("began", 1).await;
    job
}

fn last_run(cluster: &Cluster) -> serde_json::Value {
    cluster.cli(&["lock", "inspect", NAME, "-o", "json"]).expect(1).json()["last_run"]["state"].take()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_success_waits_for_a_full_index_until_there_is_space_or_a_signal_arrives() {
    for is_freed in [true, false] {
        let (cluster, client) = small_member().await;
        let mut job = running(&cluster, &[], 0).await;
        fill_index(&client).await;
        job.create("end");
        assert!(job.says("cannot record the command's success").await.contains(FULL));

        if is_freed {
            free_index(&client).await;
            job.exits_with(0).await;
            assert_eq!(last_run(&cluster), "succeeded");
        } else {
            job.signal(Signal::TERM);
            job.exits_with(3).await;
            job.says("it may run again").await;
            assert_eq!(last_run(&cluster), "unfinished");
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_success_is_still_recorded_just_after_a_signal() {
    let cluster = one_member().await;
    let mut job = running(&cluster, &["--timeout", "2s"], 0).await;
    cluster.pause(1);
    job.create("end");
    job.says("cannot record the command's success").await;

    job.signal(Signal::TERM);
    cluster.resume(1);
    job.exits_with(0).await;
    assert_eq!(last_run(&cluster), "succeeded");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_failure_does_not_wait_for_a_full_index() {
    let (cluster, client) = small_member().await;
    let mut job = running(&cluster, &[], 7).await;
    fill_index(&client).await;
    job.create("end");

    job.exits_with(7).await;
    assert!(job.says("cannot record the command's failure").await.contains(FULL));
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_signal_ends_the_waits_to_join_the_queue_and_to_record_the_start() {
    let (cluster, client) = small_member().await;
    let holder = client.lock(NAME).await.unwrap();
    let queued = periodic(&cluster, &[], 0);
    queue_of(&cluster, 2).await;

    fill_index(&client).await;
    let kept_out = periodic(&cluster, &[], 0);
    holder.release().await.unwrap();

    for mut job in [queued, kept_out] {
        job.says(FULL).await;
        job.signal(Signal::TERM);
        job.exits_with(1).await;
        assert!(!job.file("began").exists());
    }
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_that_loses_its_lock_before_its_start_queues_again() {
    let (cluster, client) = small_member().await;
    let holder = client.lock(NAME).await.unwrap();
    let mut job = periodic(&cluster, &[], 0);
    job.create("end");
    let entry = queue_of(&cluster, 2).await.remove(1);
    fill_index(&client).await;
    holder.release().await.unwrap();
    job.says(FULL).await;

    client.delete(entry.key).await.unwrap();
    free_index(&client).await;
    job.exits_with(0).await;
    assert_eq!(last_run(&cluster), "succeeded");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn one_signal_ends_the_command_and_the_last_writes_in_an_outage() {
    let cluster = one_member().await;
    let mut job = running(&cluster, &["--timeout", "1h"], 0).await;
    cluster.pause(1);

    job.signal(Signal::TERM);
    job.exits_with(143).await;
    job.says("cannot release the lock").await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_candidate_outlasts_a_full_index_and_dies_of_sigterm_after_it_has_left() {
    let (cluster, client) = small_member().await;
    let elect = || {
        Candidate::start(&cluster, &["elect", NAME, "me", "--", "sh", "-c", "echo > began; exec sleep 600"])
    };
    fill_index(&client).await;
    let leader = elect();
    leader.says(FULL).await;
    free_index(&client).await;
    leader.lines("began", 1).await;

    let standby = elect();
    standby.says("1 ahead").await;
    for (mut candidate, entries_left) in [(standby, 1), (leader, 0)] {
        candidate.signal(Signal::TERM);
        candidate.dies_of(Signal::TERM).await;
        assert_eq!(cluster.cli(&["locks"]).stdout.matches("exclusive").count(), entries_left);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_service_that_is_terminated_without_its_candidate_is_a_failure() {
    let cluster = one_member().await;
    Candidate::start(&cluster, &["elect", NAME, "me", "--", "sh", "-c", "kill $$"]).exits_with(143).await;
}
