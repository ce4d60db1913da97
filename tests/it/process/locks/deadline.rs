//! A wait for a lock ends within a second of its time, even if no member answers.

use std::time::{Duration, Instant};

use quorate::Error;

use super::candidate::{Candidate, NAME, one_member, queue_of};
use crate::support::{cluster::Cluster, load::connect};

const WAIT: Duration = Duration::from_secs(2);
const OVERRUN_MAX: Duration = Duration::from_secs(1);
/// The time that a command may need on a busy machine before its wait begins.
const STARTUP_MAX: Duration = Duration::from_secs(1);

async fn on_time<T>(what: &str, wait: Duration, waiting: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let outcome = waiting.await;
    let took = began.elapsed();
    assert!(took < wait + OVERRUN_MAX, "{what} took {took:?}");
    outcome
}

async fn command_exits_with(code: i32, cluster: &Cluster, wait: Duration, options: &[&str]) {
    let seconds = format!("{}s", wait.as_secs());
    let arguments = [&["lock", NAME, "--wait", &seconds], options, &["--", "true"]].concat();
    let mut command = Candidate::start(cluster, &arguments);
    on_time(&arguments.join(" "), wait + STARTUP_MAX, command.exits_with(code)).await;
}

/// Returns the error of a client that was connected before the outage.
async fn outage_from_the_start(begin_outage: fn(&mut Cluster)) -> Error {
    let mut cluster = one_member().await;
    let client = connect(&cluster);
    client.put("key", "value").await.expect("a healthy cluster");
    begin_outage(&mut cluster);
    let (locked, (), ()) = tokio::join!(
        on_time("the client", WAIT, client.lock(NAME).wait(WAIT).into_future()),
        command_exits_with(3, &cluster, WAIT, &[]),
        command_exits_with(3, &cluster, WAIT, &["--once-per", "1year"]),
    );
    locked.expect_err("no member answers")
}

async fn outage_in_the_queue(begin_outage: fn(&mut Cluster)) {
    let mut cluster = one_member().await;
    let (client, wait) = (connect(&cluster), 3 * WAIT);
    let _held = client.lock(NAME).ttl(Duration::from_secs(600)).await.expect("a free lock");
    let start =
        |options: &[&str]| Candidate::start(&cluster, &[&["lock", NAME, "--wait", "6s"], options].concat());
    let (mut plain, mut with_busy_code) = (start(&[]), start(&["--busy-exit-code", "75"]));
    let commands = async {
        // All waits have begun by now.
        queue_of(&cluster, 4).await;
        begin_outage(&mut cluster);
        tokio::join!(
            on_time("lock", wait, plain.exits_with(1)),
            on_time("lock --busy-exit-code", wait, with_busy_code.exits_with(3)),
        )
    };
    let (locked, _) =
        tokio::join!(on_time("the client", wait, client.lock(NAME).wait(wait).into_future()), commands);
    assert_eq!(locked.err(), Some(Error::deadline(quorate_types::phrases::THE_LOCK)));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_wait_ends_on_time_if_the_members_are_dead() {
    let error = outage_from_the_start(|cluster| cluster.kill(1)).await;
    assert!(matches!(error, Error::Connection { .. } | Error::Deadline { .. }), "{error:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_wait_ends_on_time_if_the_members_are_paused_and_its_write_stays_unknown() {
    let error = outage_from_the_start(|cluster| cluster.pause(1)).await;
    assert!(error.maybe_committed(), "{error:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_wait_ends_on_time_if_the_members_die_meanwhile() {
    outage_in_the_queue(|cluster| cluster.kill(1)).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_wait_ends_on_time_if_the_members_are_paused_meanwhile() {
    outage_in_the_queue(|cluster| cluster.pause(1)).await;
}
