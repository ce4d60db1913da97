//! Two clusters, or two histories of one cluster, on one list.

use std::array;

use rustix::process::Signal;
use serde_json::Value;

use super::{
    Machine, list,
    serve::{assert_has_greeting, cluster, serve, three},
    voters,
};
use crate::support::{SOON, cli, eventually, http};

const ASIDE: &str = "keeps its data, but does not serve";

/// Leaves the data of a cluster of one on a machine. Its key `owner` has the machine's address.
pub(super) async fn run_alone(machine: &mut Machine) {
    let own = machine.peer.clone();
    serve(machine, &own, &[]);
    machine.wait_until_ready().await;
    machine.cli(&["put", "owner", &own]).expect(0);
    machine.stop().await;
}

/// Waits until a member reports a conflict, and returns that part of its status.
pub(super) async fn conflict(machine: &Machine, is_serving: bool) -> Value {
    eventually("the member reports a conflict", SOON, async || {
        let status = machine.cli(&["status", "-o", "json"]);
        let conflict = serde_json::from_str(&status.stdout).map(|all: Value| all[0]["conflict"].clone());
        conflict.ok().filter(|conflict| conflict["is_serving"] == is_serving).ok_or(status.stdout)
    })
    .await
}

fn assert_refuses(machine: &Machine, request: &[&str]) {
    let refused = cli::run(&[&["--endpoints", &machine.client, "--timeout", "1s"], request].concat());
    assert!(refused.code == Some(3) && refused.stderr.contains(ASIDE), "{refused:?}");
}

async fn page(machine: &Machine, path: &str) -> (u16, String) {
    http::request(&machine.client, "GET", path).await.expect("an answer")
}

pub(super) fn recover(machine: &Machine) {
    cli::run(&["recover", "--yes", "--data-dir", &machine.data().to_string_lossy()]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn clusters_that_meet_late_stop_serving_and_the_advice_keeps_one() {
    let (mut machines, peers) = three();
    for machine in &mut machines {
        run_alone(machine).await;
    }
    for machine in &mut machines {
        serve(machine, &peers, &[]);
        machine.wait_until_ready().await;
        machine.signal(Signal::STOP);
    }
    machines.iter().for_each(|machine| machine.signal(Signal::CONT));
    eventually("at most one replica serves", SOON, async || {
        let ready = futures::future::join_all(machines.iter().map(Machine::is_ready)).await;
        (ready.iter().filter(|is_ready| **is_ready).count() <= 1).then_some(()).ok_or(format!("{ready:?}"))
    })
    .await;

    for machine in &mut machines[..2] {
        machine.stop().await;
        machine.unmount();
        serve(machine, &peers, &[]);
    }
    voters(&machines, &[]).await;
    assert_eq!(machines[0].cli(&["get", "owner"]).expect(0).stdout.trim(), machines[2].peer);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_wrong_volume_stands_aside_and_every_monitor_says_so() {
    let (mut machines, peers) = cluster(&[]).await;
    let mut stranger = Machine::new();
    run_alone(&mut stranger).await;
    let [first, second, wrong] = &mut machines;
    wrong.stop().await;
    let own_volume = wrong.unmount();
    wrong.mount(&stranger.data());
    serve(wrong, &peers, &[]);

    let report = conflict(wrong, false).await;
    assert_eq!(report["cause"], "other_cluster");
    for address in [&first.peer, &second.peer, &wrong.peer] {
        assert!(report["description"].as_str().unwrap().contains(address), "{report}");
    }
    for request in [&["put", "k", "v"][..], &["get", "owner", "--consistency", "eventual"], &["health"]] {
        assert_refuses(wrong, request);
    }
    let (code, text) = page(wrong, "/readyz").await;
    assert!(code == 503 && text.contains(ASIDE), "{text}");
    assert_eq!(page(wrong, "/livez").await.0, 200, "a restart would not help");

    conflict(first, true).await;
    first.cli(&["put", "k", "v"]).expect(0);
    assert!(first.cli(&["health"]).expect(1).stdout.contains("several clusters answer"));
    for machine in [&*first, wrong] {
        assert!(page(machine, "/metrics").await.1.contains("quorate_conflict{cause=\"other_cluster\"} 1"));
    }

    wrong.stop().await;
    stranger.mount(&wrong.data());
    wrong.mount(&own_volume);
    serve(wrong, &peers, &[]);
    let is_healthy = async || Some(first.cli(&["health"])).filter(|it| it.code == Some(0)).ok_or(first.log());
    eventually("the conflict ends", SOON, is_healthy).await;
    let own = stranger.peer.clone();
    serve(&mut stranger, &own, &[]);
    stranger.wait_until_ready().await;
    assert_eq!(stranger.cli(&["get", "owner"]).expect(0).stdout.trim(), own, "the loser has kept its data");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_old_majority_stands_aside_for_a_recovery_even_while_that_is_down() {
    let (mut machines, peers) = cluster(&[]).await;
    machines.iter_mut().for_each(Machine::kill);
    let [recovered, second, third] = &mut machines;
    recover(recovered);
    serve(recovered, &peers, &[]);
    recovered.wait_until_ready().await;
    recovered.cli(&["put", "later", "kept"]).expect(0);
    for old in [&mut *second, third] {
        serve(old, &peers, &[]);
        conflict(old, false).await;
    }
    conflict(recovered, true).await;

    recovered.stop().await;
    for old in [&mut *second, third] {
        old.stop().await;
        serve(old, &peers, &[]);
    }
    conflict(second, false).await;
    assert_refuses(second, &["put", "k", "v"]);

    serve(recovered, &peers, &[]);
    for old in [second, third] {
        old.stop().await;
        old.unmount();
        serve(old, &peers, &[]);
        old.wait_until_ready().await;
    }
    assert_eq!(machines[2].cli(&["get", "later"]).expect(0).stdout, "kept\n");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn another_list_lets_the_old_majority_serve_again() {
    let (mut machines, peers) = cluster(&[]).await;
    machines.iter_mut().for_each(Machine::kill);
    recover(&machines[0]);
    for machine in &mut machines {
        serve(machine, &peers, &[]);
        eventually("it has started", SOON, async || {
            machine.log().matches("member started").nth(1).map(drop).ok_or(machine.log())
        })
        .await;
    }
    conflict(&machines[1], false).await;
    machines.iter_mut().for_each(Machine::kill);
    let shorter = list(&machines[1..]);
    machines[1..].iter_mut().for_each(|machine| serve(machine, &shorter, &[]));
    assert_has_greeting(&machines[1], &[]);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_recovery_does_not_start_beside_a_healthy_majority() {
    let (mut machines, peers) = cluster(&[]).await;
    machines[0].stop().await;
    recover(&machines[0]);
    serve(&mut machines[0], &peers, &[]);
    assert_eq!(machines[0].exit_code().await, Some(3));
    let log = machines[0].log();
    assert!(log.contains("another one is still running") && !log.contains("--join"), "{log}");
    assert_has_greeting(&machines[1], &[]);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_replica_does_not_bootstrap_if_another_process_has_its_name() {
    let [mut first, mut twin] = array::from_fn(|_| Machine::new());
    let (name, listens) = (first.peer.clone(), std::mem::replace(&mut twin.peer, first.peer.clone()));
    serve(&mut first, &name, &[]);
    first.wait_until_ready().await;
    serve(&mut twin, &name, &["--listen-peer", &listens]);
    twin.wait_for_log(&["WARN", "give each replica a name of its own"]).await;
    assert!(!twin.data().join("identity.toml").exists());
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_staging_clone_never_becomes_a_member_of_production() {
    let (mut machines, peers) = cluster(&[]).await;
    let mut clone = Machine::new();
    machines[2].stop().await;
    clone.mount(&machines[2].data());
    let staging = clone.peer.clone();
    serve(&mut clone, &staging, &[]);
    clone.wait_for_log(&["which no other member has in its `peers`"]).await;
    assert!(!machines[0].cli(&["members"]).expect(0).stdout.contains(&staging));

    serve(&mut machines[2], &peers, &[]);
    voters(&machines, &[]).await;
    assert_eq!(clone.exit_code().await, Some(3));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn copies_of_a_majority_do_not_lead_the_remaining_original() {
    let (mut machines, peers) = cluster(&[]).await;
    let mut clones: [_; 2] = array::from_fn(|_| Machine::new());
    let staging = list(&clones);
    machines.iter_mut().for_each(Machine::kill);
    for (clone, original) in clones.iter_mut().zip(&machines) {
        clone.mount(&original.data());
        serve(clone, &staging, &[]);
    }
    clones[0].wait_until_ready().await;
    clones[0].cli(&["put", "greeting", "from staging"]).expect(0);
    serve(&mut machines[2], &peers, &[]);
    machines[2].wait_for_log(&["leads from the address"]).await;

    clones.iter_mut().for_each(Machine::kill);
    machines[..2].iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    assert_has_greeting(&machines[2], &[]);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_replica_is_followed_to_an_address_that_one_member_lists() {
    let (mut machines, peers) = cluster(&[]).await;
    let mut moved = Machine::new();
    let longer = format!("{peers},{}", moved.peer);
    machines[0].stop().await;
    serve(&mut machines[0], &longer, &[]);
    machines[0].wait_until_ready().await;
    machines[2].stop().await;
    moved.mount(&machines[2].data());
    serve(&mut moved, &longer, &[]);
    machines[2] = moved;
    assert!(voters(&machines, &[]).await.iter().all(|id| *id <= 3));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_survivor_keeps_the_writes_that_disk_snapshots_have_lost() {
    let (mut machines, peers) = cluster(&[]).await;
    machines.iter_mut().for_each(Machine::kill);
    let snapshots = [1, 2].map(|index| machines[index].unmount());
    machines[1..].iter().zip(&snapshots).for_each(|(machine, snapshot)| machine.mount(snapshot));
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    for _ in 0..10 {
        machines[0].cli(&["put", "greeting", "newer"]).expect(0);
    }
    machines[0].stop().await;
    for (machine, snapshot) in machines[1..].iter_mut().zip(&snapshots) {
        machine.kill();
        machine.mount(snapshot);
    }
    machines[1..].iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    assert_has_greeting(&machines[1], &[]);

    for _ in 0..2 {
        serve(&mut machines[0], &peers, &[]);
        assert_eq!(machines[0].exit_code().await, Some(3));
        let log = machines[0].log();
        assert!(log.lines().last().unwrap().contains("Keep this data directory"), "{log}");
    }
    assert_eq!(conflict(&machines[1], true).await["cause"], "lost_writes");
    machines[1].stop().await;
    serve(&mut machines[1], &peers, &[]);
    assert_eq!(conflict(&machines[1], true).await["cause"], "lost_writes", "the alert outlasts a restart");

    for machine in &mut machines[1..] {
        machine.stop().await;
        machine.unmount();
    }
    recover(&machines[0]);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    assert_eq!(machines[1].cli(&["get", "greeting"]).expect(0).stdout, "newer\n");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_sole_replica_does_not_start_beside_its_copy() {
    let (mut machines, peers) = three();
    run_alone(&mut machines[0]).await;
    let image = machines[0].unmount();
    machines[..2].iter().for_each(|machine| machine.mount(&image));
    serve(&mut machines[1], &peers, &[]);
    machines[1].wait_until_ready().await;
    serve(&mut machines[0], &peers, &[]);
    assert_eq!(machines[0].exit_code().await, Some(3));
    assert!(machines[0].log().contains(&format!("is still running at {}", machines[1].peer)));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn replicas_become_ready_although_a_rolled_back_founder_has_a_longer_log() {
    let (mut machines, peers) = three();
    run_alone(&mut machines[0]).await;
    let snapshot = machines[0].unmount();
    machines[0].mount(&snapshot);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    machines.iter_mut().for_each(Machine::kill);
    machines[0].mount(&snapshot);
    for _ in 0..5 {
        machines[0].kill();
        serve(&mut machines[0], &peers, &[]);
        (0..8).for_each(|_| drop(machines[0].cli(&["put", "owner", "the founder"]).expect(0)));
    }
    machines[1..].iter_mut().for_each(|machine| serve(machine, &peers, &[]));

    assert_eq!(machines[0].exit_code().await, Some(3));
    assert!(machines[0].log().contains("Keep this data directory"));
    for good in &machines[1..] {
        good.wait_until_ready().await;
        assert_eq!(good.cli(&["get", "owner"]).expect(0).stdout.trim(), machines[0].peer);
        good.cli(&["put", "later", "kept"]).expect(0);
    }

    // The founder could lead alone, so it must stay refused while the others are silent.
    machines.iter_mut().for_each(Machine::kill);
    serve(&mut machines[0], &peers, &[]);
    assert_eq!(machines[0].exit_code().await, Some(3));
    assert!(machines[0].log().contains("refused at an earlier start"));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_survivor_notices_that_its_term_has_been_used_again() {
    // The second replica wins every election, because the others are slower.
    let start = |machines: &mut [Machine], peers: &str, from: usize| {
        let slow = ["--election-timeout-min", "1500ms", "--election-timeout-max", "2s"];
        for (index, machine) in machines.iter_mut().enumerate().skip(from) {
            serve(machine, peers, if index == 1 { &[] } else { &slow });
        }
    };
    let (mut machines, peers) = cluster(&[]).await;
    machines.iter_mut().for_each(Machine::kill);
    let snapshots = [1, 2].map(|index| machines[index].unmount());
    for (from, value, writes) in [(0, "lost", 3), (1, "newer", 10)] {
        machines.iter_mut().for_each(Machine::kill);
        machines[1..].iter().zip(&snapshots).for_each(|(machine, snapshot)| machine.mount(snapshot));
        start(&mut machines, &peers, from);
        (0..writes).for_each(|_| drop(machines[from].cli(&["put", "greeting", value]).expect(0)));
        if from == 0 {
            machines[0].cli(&["get", "greeting"]).expect(0);
            machines[0].stop().await;
        }
    }
    serve(&mut machines[0], &peers, &[]);
    assert_eq!(machines[0].exit_code().await, Some(3));
    let log = machines[0].log();
    assert!(log.lines().last().unwrap().contains("Keep this data directory"), "{log}");
}
