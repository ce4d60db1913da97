//! What the public ways to wait for a lock send, and when they return, on a paused clock.

use std::time::Duration;

use bytes::Bytes;
use goldenscript::{Argument, Command};
use quorate_types::{CallOptions, Error, Op, Txn};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

use super::cluster::Cluster;
use crate::{
    api::KvApi,
    recipes::{
        KeptLease, LockOptions,
        acquire::{Policy, acquire},
        candidate,
        queue_watcher::{BlockedBy, QueueWatcher, WatchedEntry},
    },
    requests::Store,
};

fn duration(text: &str) -> Duration {
    humantime::parse_duration(text).expect("a duration")
}

async fn play(command: &Command) -> String {
    let (mut options, mut stop, mut schedule) = (LockOptions::new("job"), Duration::MAX, Vec::new());
    for argument in &command.args {
        match argument {
            Argument::Positional(state) => schedule.push((Duration::ZERO, state.clone())),
            Argument::KeyValue(key, time) if key == "wait" => options.wait = Some(duration(time)),
            Argument::KeyValue(key, time) if key == "stop" => stop = duration(time),
            Argument::KeyValue(state, from) => schedule.push((duration(from), state.clone())),
            other => panic!("{other} is not an argument"),
        }
    }
    let cluster = Cluster::new(schedule);
    let outcome = match command.name.as_str() {
        "lock" => {
            let options = options.naming_this_process();
            let acquired = acquire(&cluster, options, Policy::default(), sleep(stop), |_| {}).await;
            acquired.map(|_| "the lock").map_err(Error::from)
        }
        "lead" => {
            let led =
                candidate::lead(&cluster, options, sleep(stop), async |_| Ok("the work's result")).await;
            led.map(|output| output.unwrap_or("nothing"))
        }
        other => panic!("{other} is not a command"),
    };
    cluster.note(&match outcome {
        Ok(output) => format!("returns {output}"),
        Err(error) => format!("fails: {error}"),
    });
    let (log, returned) = (cluster.log(), Instant::now());
    sleep(Duration::from_secs(60)).await;
    assert!(cluster.last_renewal() <= Some(returned), "an abandoned entry is still renewed:\n{log}");
    log
}

#[test]
fn timelines() {
    super::run_script("timelines", |command| {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(play(command))
    });
}

/// The stand-in's watches stay silent, so only a poll can notice that the holder has left.
#[tokio::test(start_paused = true)]
async fn a_waiter_of_etcd_polls_its_blocker_and_reads_the_queue_again_only_after_a_deletion() {
    let cluster = Cluster::new(vec![(Duration::ZERO, "busy".into()), (duration("1m"), "free".into())]);
    let (began, key) = (Instant::now(), Bytes::from("job/7"));
    let join = Txn { then_ops: vec![Op::put(key.clone(), "")], ..Txn::default() };
    cluster.txn_with(join, CallOptions::default()).await.expect("an entry");
    let entry = WatchedEntry { name: "job".into(), key, token: 2, lease: 7, blocked_by: BlockedBy::AnyKey };
    let mut watcher = QueueWatcher::new(&cluster, entry, 2);
    // Each call reads the queue once.
    assert_eq!(watcher.next().await.expect("a position").position, Some(1));
    assert_eq!(watcher.next().await.expect("the lock").position, None);
    assert!(began.elapsed() < duration("66s"));
}

#[tokio::test(start_paused = true)]
async fn the_next_waiter_keeps_its_watch_while_it_polls() {
    let cluster = Cluster::new(vec![(Duration::ZERO, "busy".into())]);
    let acquired =
        acquire(&cluster, LockOptions::new("job"), Policy::default(), sleep(duration("55s")), |_| {});
    assert!(acquired.await.is_err());
    assert_eq!(cluster.watches_started(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_whose_work_changes_its_own_state_can_be_spawned() {
    let cluster = Cluster::new(vec![(Duration::ZERO, "free".into())]);
    let mut terms = 0;
    let work = async move |_| {
        terms += 1;
        if terms < 3 { Err(Error::NoQuorum) } else { Ok(terms) }
    };
    let candidate = tokio::spawn(async move { cluster.elect("job").run(work).await });
    assert_eq!(candidate.await.expect("no panic"), Ok(3));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_granted_after_an_outage_is_not_lost_at_once() {
    let states = [("0s", "free"), ("1s", "paused"), ("9s", "free")];
    let cluster = Cluster::new(states.map(|(from, state)| (duration(from), state.to_owned())).to_vec());
    let lease = KeptLease::grant(&cluster, duration("10s"), CallOptions::default()).await.expect("a lease");
    sleep(duration("9s")).await;
    lease.hold().await.expect("a renewal");
    sleep(duration("1s")).await;
    assert!(lease.is_held(), "{:?}", lease.loss());
}
