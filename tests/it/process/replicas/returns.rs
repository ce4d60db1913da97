//! Replicas that come back after the cluster has gone on without them.

use std::array;

use super::{
    Machine, list,
    serve::{assert_has_greeting, cluster, serve},
    voters,
};
use crate::support::cli;

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_removed_replica_bootstraps_no_cluster() {
    let [mut old, mut new] = array::from_fn(|_| Machine::new());
    let own = old.peer.clone();
    serve(&mut old, &own, &[]);
    old.wait_until_ready().await;
    old.cli(&["put", "greeting", "hello"]).expect(0);
    let mut command = cli::command();
    command.args(["serve", "--data-dir", "data", "--join", &own, "--replace", "1"]);
    command.args(["--advertise-peer", &new.peer, "--advertise-client", &new.client]);
    new.spawn(command);
    assert_eq!(old.exit_code().await, Some(4));

    serve(&mut old, &own, &[]);
    old.wait_for_log(&["WARN", "this replica was removed from cluster"]).await;
    assert!(!old.is_ready().await);
    assert_has_greeting(&new, &[]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_volume_that_returns_before_its_peers_exits_with_a_code_that_systemd_restarts() {
    let (mut machines, peers) = cluster(&[]).await;
    machines[2].stop().await;
    let volume = machines[2].unmount();
    serve(&mut machines[2], &peers, &[]);
    voters(&machines, &[]).await;
    for machine in machines.iter_mut().rev() {
        machine.stop().await;
    }

    machines[2].mount(&volume);
    std::fs::remove_file(machines[2].dir.path().join("log")).unwrap();
    serve(&mut machines[2], &peers, &[]);
    machines[2].wait_for_log(&["member started"]).await;
    machines[..2].iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    assert_eq!(machines[2].exit_code().await, Some(3));
    serve(&mut machines[2], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[2], 5);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiting_replica_names_absent_voters_that_are_not_on_its_list() {
    let mut machines: [_; 5] = array::from_fn(|_| Machine::new());
    let (all, shorter) = (list(&machines), list(&machines[..3]));
    machines.iter_mut().for_each(|machine| serve(machine, &all, &[]));
    voters(&machines, &[]).await;
    machines[3..].iter_mut().for_each(Machine::kill);
    machines[2].lose_disk();
    serve(&mut machines[2], &shorter, &[]);
    let advice = "Start those that still have their data. Only if";
    machines[2]
        .wait_for_log(&["waiting for other replicas", &machines[3].peer, &machines[4].peer, advice])
        .await;

    serve(&mut machines[3], &all, &[]);
    machines[2].wait_until_ready().await;
}
