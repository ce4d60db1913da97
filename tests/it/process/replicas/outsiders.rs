//! One wrong process beside a healthy cluster. The cluster goes on, and the wrong process stays refused.

use std::{array, fs, path::PathBuf};

use rustix::process::Signal;

use super::{
    Machine,
    conflicts::{conflict, recover, run_alone},
    list,
    serve::{assert_has_greeting, cluster, serve, three},
    voters,
};
use crate::support::{
    SOON,
    cli::{self, Done},
    eventually,
};

async fn restart(machine: &mut Machine, peers: &str) {
    machine.stop().await;
    serve(machine, peers, &[]);
    machine.wait_until_ready().await;
}

async fn assert_refused(machine: &mut Machine, peers: &str, reason: &str) {
    serve(machine, peers, &[]);
    assert_eq!(machine.exit_code().await, Some(3));
    assert!(machine.log().lines().last().unwrap().contains(reason));
}

/// Writes the key `greeting`, and returns the path of a backup that has it.
async fn back_up_greeting(machine: &Machine) -> String {
    machine.wait_until_ready().await;
    machine.cli(&["put", "greeting", "hello"]).expect(0);

    let backup = machine.dir.path().join("backup").display().to_string();
    machine.cli(&["backup", "save", &backup]).expect(0);
    backup
}

fn restore(machine: &Machine, backup: &str, peers: &str) -> Done {
    let data = machine.data().display().to_string();
    cli::run(&["restore", backup, "--data-dir", &data, "--peers", peers, "--advertise-peer", &machine.peer])
        .expect(0)
}

async fn wait_until_healthy(machine: &Machine) {
    eventually("the cluster is healthy", SOON, async || {
        let health = machine.cli(&["health"]);
        (health.code == Some(0)).then_some(()).ok_or(health.stdout)
    })
    .await;
}

/// Waits until the cluster's only problem is that the fourth address in its list has no replica.
async fn wait_until_only_the_outsider_is_missed(machine: &Machine) {
    eventually("no other problem is left", SOON, async || {
        let said = machine.cli(&["health"]).stdout;
        let is_only_problem =
            said.lines().count() == 2 && said.contains("4 voters, and the cluster has only 3");
        is_only_problem.then_some(()).ok_or(said)
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_snapshot_that_has_reused_a_term_takes_no_entries_of_the_real_cluster() {
    let (mut machines, peers) = three();
    let own = machines[0].peer.clone();
    serve(&mut machines[0], &own, &[]);
    machines[0].wait_until_ready().await;
    machines[0].stop().await;
    let snapshot = machines[0].unmount();

    machines[0].mount(&snapshot);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    machines[0].cli(&["put", "greeting", "hello"]).expect(0);
    machines.iter_mut().for_each(Machine::kill);

    // With this list it asks nobody, so only the leader's appends can show the fork.
    let [fork, others @ ..] = &mut machines;
    fork.mount(&snapshot);
    serve(fork, &own, &[]);
    fork.wait_until_ready().await;
    fork.cli(&["put", "greeting", "forked"]).expect(0);

    others.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    fork.wait_for_log(&["that the rest of its cluster has lost"]).await;
    fork.exit_code().await;
    assert_refused(fork, &own, "has gone on without some of its writes").await;
    assert_has_greeting(&others[0], &[]);
}

/// Starts a sole replica, and grows it to three. Then it loses its disk, and joins again under another id.
/// Returns a snapshot of the sole replica, whose machine is down.
async fn outgrown_snapshot(machines: &mut [Machine; 3], peers: &str) -> PathBuf {
    run_alone(&mut machines[0]).await;
    let snapshot = machines[0].unmount();
    machines[0].mount(&snapshot);

    // The leader must keep its office on a loaded machine.
    let patient = ["--election-timeout-min", "1500ms", "--election-timeout-max", "2s"];
    machines.iter_mut().for_each(|machine| serve(machine, peers, &patient));
    voters(machines, &[]).await;

    machines[0].lose_disk();
    serve(&mut machines[0], peers, &patient);
    voters(machines, &[]).await;
    machines[0].stop().await;
    machines[1].cli(&["put", "greeting", "hello"]).expect(0);
    snapshot
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_old_snapshot_of_a_sole_replica_takes_no_write_beside_a_leader() {
    // The leader calls this address as another member, so only its answer can hold the snapshot back.
    let (mut machines, peers) = three();
    let snapshot = outgrown_snapshot(&mut machines, &peers).await;
    let old = &mut machines[0];

    old.mount(&snapshot);
    serve(old, &peers, &[]);
    old.wait_for_log(&["data makes it the only voter"]).await;
    let put = cli::run(&["--endpoints", &old.client, "--timeout", "1s", "put", "k", "v"]);
    assert_ne!(put.code, Some(0));
    assert!(!old.log().contains("that the rest of its cluster has lost"));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_old_snapshot_of_a_sole_replica_elects_the_only_other_voter_that_runs() {
    let (mut machines, peers) = three();
    run_alone(&mut machines[0]).await;
    let snapshot = machines[0].unmount();
    machines[0].mount(&snapshot);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    machines[0].cli(&["put", "greeting", "hello"]).expect(0);
    assert_has_greeting(&machines[1], &[]);

    let [old, survivor, down] = &mut machines;
    old.kill();
    down.kill();
    old.mount(&snapshot);
    serve(old, &peers, &[]);

    old.wait_until_ready().await;
    assert_has_greeting(old, &[]);
    old.cli(&["put", "k", "v"]).expect(0);
    assert_eq!(survivor.cli(&["get", "k"]).expect(0).stdout, "v\n");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_writes_of_an_old_snapshot_raise_the_alert_until_its_replica_has_joined_again() {
    let (mut machines, peers) = three();
    let snapshot = outgrown_snapshot(&mut machines, &peers).await;
    let [old, others @ ..] = &mut machines;

    // With a list of one, the snapshot asks nobody.
    old.mount(&snapshot);
    run_alone(old).await;
    serve(old, &peers, &[]);
    assert_eq!(old.exit_code().await, Some(3));
    for other in others.iter() {
        assert_eq!(conflict(other, true).await["cause"], "lost_writes");
    }

    old.unmount();
    serve(old, &peers, &[]);
    wait_until_healthy(&others[0]).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn an_old_snapshot_reports_its_writes_to_a_leader_that_remembers_its_longer_log() {
    let (mut machines, peers) = three();
    run_alone(&mut machines[0]).await;
    let snapshot = machines[0].unmount();
    machines[0].mount(&snapshot);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    let ids = voters(&machines, &[]).await;

    let [old, others @ ..] = &mut machines;
    others[0].cli(&["transfer-leader", &ids[1].to_string()]).expect(0);
    old.cli(&["put", "greeting", "hello"]).expect(0);
    assert_has_greeting(old, &[]);
    old.kill();

    // With a list of one, the snapshot asks nobody, like a member with `members`.
    others.iter().for_each(|machine| machine.signal(Signal::STOP));
    let own = old.peer.clone();
    old.mount(&snapshot);
    serve(old, &own, &[]);
    old.wait_until_ready().await;
    old.cli(&["put", "greeting", "forked"]).expect(0);
    others.iter().for_each(|machine| machine.signal(Signal::CONT));

    assert_eq!(old.exit_code().await, Some(3));
    assert_eq!(conflict(&others[0], true).await["cause"], "lost_writes");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_drill_does_not_displace_the_cluster_that_grows_onto_its_machine() {
    let (mut machines, peers) = cluster(&[]).await;
    let mut spare = Machine::new();
    machines[2].stop().await;
    spare.mount(&machines[2].data());
    serve(&mut machines[2], &peers, &[]);
    voters(&machines, &[]).await;
    recover(&spare);
    run_alone(&mut spare).await;

    let longer = format!("{peers},{}", spare.peer);
    serve(&mut spare, &longer, &[]);
    conflict(&spare, false).await;
    for machine in &mut machines {
        restart(machine, &longer).await;
        conflict(machine, true).await;
        assert!(!spare.is_ready().await);
    }
    machines[0].cli(&["put", "k", "v"]).expect(0);

    spare.kill();
    wait_until_only_the_outsider_is_missed(&machines[0]).await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_drill_on_two_machines_does_not_displace_the_cluster_that_grows_onto_both() {
    let (mut machines, all) = three();
    let (drill_peers, own) = (list(&machines[1..]), machines[0].peer.clone());
    serve(&mut machines[0], &own, &[]);
    let backup = back_up_greeting(&machines[0]).await;

    restore(&machines[1], &backup, &drill_peers);
    machines[1..].iter_mut().for_each(|machine| serve(machine, &drill_peers, &[]));
    voters(&machines[1..], &[]).await;
    machines[1..].iter_mut().for_each(Machine::kill);

    // The drill also rehearses a recovery, which must not make it a successor either.
    let [production, emptied, forgotten] = &mut machines;
    recover(emptied);
    serve(emptied, &drill_peers, &[]);
    emptied.wait_until_ready().await;
    emptied.stop().await;
    forgotten.mount(&emptied.unmount());

    restart(production, &all).await;
    serve(emptied, &all, &[]);
    emptied.wait_until_ready().await;
    serve(forgotten, &all, &[]);
    conflict(forgotten, false).await;
    conflict(production, true).await;
    production.cli(&["put", "k", "v"]).expect(0);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_refused_recovery_waits_until_its_old_cluster_has_given_up_its_data() {
    let (mut machines, peers) = cluster(&[]).await;
    let [recovered, old @ ..] = &mut machines;
    recovered.stop().await;
    recover(recovered);
    assert_refused(recovered, &peers, "another one is still running").await;

    old.iter_mut().for_each(Machine::kill);
    serve(recovered, &peers, &[]);
    recovered.wait_for_log(&["an earlier start found running"]).await;
    assert!(!recovered.is_ready().await);

    for machine in old {
        machine.unmount();
        serve(machine, &peers, &[]);
    }
    voters(&machines, &[]).await;
    assert_has_greeting(&machines[1], &[]);
    assert!(!machines[0].data().join("refused").exists());
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_second_restore_does_not_win_while_the_first_restarts() {
    let ([mut first, mut second, _], peers) = three();
    let own = first.peer.clone();
    serve(&mut first, &own, &[]);
    let backup = back_up_greeting(&first).await;
    first.lose_disk();

    assert!(restore(&first, &backup, &peers).stderr.contains("restore on one replica only"));
    restore(&second, &backup, &peers);
    serve(&mut first, &peers, &[]);
    first.wait_until_ready().await;
    assert_refused(&mut second, &peers, "another one is still running").await;

    first.stop().await;
    serve(&mut second, &peers, &[]);
    second.wait_for_log(&["an earlier start found running"]).await;
    serve(&mut first, &peers, &[]);
    assert_has_greeting(&first, &[]);
    assert!(!second.is_ready().await);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_stranger_on_the_list_earns_only_a_warning() {
    let ([mut own, mut stranger, _], peers) = three();
    run_alone(&mut own).await;
    let alone = stranger.peer.clone();
    serve(&mut stranger, &alone, &[]);
    stranger.wait_until_ready().await;

    serve(&mut own, &peers, &[]);
    own.wait_for_log(&["WARN", "an unrelated cluster", &stranger.peer]).await;
    own.cli(&["put", "k", "v"]).expect(0);
    assert!(!fs::read_to_string(own.data().join("identity.toml")).unwrap().contains("rivals"));
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_refused_copy_of_a_sole_replica_does_not_win_while_the_original_restarts() {
    let ([mut original, mut copy, _], peers) = three();
    run_alone(&mut original).await;
    copy.mount(&original.data());
    serve(&mut original, &peers, &[]);
    original.wait_until_ready().await;
    assert_refused(&mut copy, &peers, "is still running at").await;

    original.stop().await;
    assert_refused(&mut copy, &peers, "refused at an earlier start").await;

    // The operator confirms that this is a move.
    fs::remove_file(copy.data().join("refused")).unwrap();
    serve(&mut copy, &peers, &[]);
    copy.wait_until_ready().await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_copy_with_a_late_network_does_not_stop_its_sole_original() {
    let ([mut original, mut copy, _], peers) = three();
    run_alone(&mut original).await;
    copy.mount(&original.data());
    for machine in [&mut original, &mut copy] {
        serve(machine, &peers, &[]);
        machine.wait_until_ready().await;
        machine.signal(Signal::STOP);
    }

    [&original, &copy].iter().for_each(|machine| machine.signal(Signal::CONT));
    assert_eq!(copy.exit_code().await, Some(3));
    original.cli(&["put", "k", "v"]).expect(0);
    original.stop().await;
    assert_refused(&mut copy, &peers, "refused at an earlier start").await;
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_name_that_leads_to_staging_stops_no_member_of_production() {
    let (mut machines, peers) = cluster(&[]).await;
    let ids = voters(&machines, &[]).await;
    let mut clones: [_; 2] = array::from_fn(|_| Machine::new());
    let staging = list(&clones);
    machines.iter_mut().for_each(Machine::kill);
    for (clone, original) in clones.iter_mut().zip(&machines) {
        clone.mount(&original.data());
        serve(clone, &staging, &[]);
    }
    eventually("staging removes the third member", SOON, async || {
        let removal = clones[0].cli(&["member", "remove", &ids[2].to_string()]);
        (removal.code == Some(0)).then_some(()).ok_or(removal.stderr)
    })
    .await;
    voters(&clones, &[]).await;

    clones[0].stop().await;
    serve(&mut clones[0], &staging, &["--listen-peer", &machines[0].peer]);
    eventually("the clone has started", SOON, async || {
        clones[0].log().matches("member started").nth(1).map(drop).ok_or_else(String::new)
    })
    .await;
    machines[1..].iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    for machine in &machines[1..] {
        machine.wait_until_ready().await;
        machine.cli(&["put", "k", "v"]).expect(0);
    }

    clones[0].kill();
    serve(&mut machines[0], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await, ids);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_survivor_serves_again_once_the_others_have_their_volumes_back() {
    let (mut machines, peers) = cluster(&[]).await;
    machines.iter_mut().for_each(Machine::kill);
    let start_on = |machines: &mut [Machine], volumes: &[PathBuf]| {
        machines.iter_mut().for_each(Machine::kill);
        for (machine, volume) in machines.iter_mut().zip(volumes) {
            machine.mount(volume);
            serve(machine, &peers, &[]);
        }
    };
    let snapshots = machines.each_ref().map(Machine::unmount);
    start_on(&mut machines, &snapshots);
    (0..10).for_each(|_| drop(machines[0].cli(&["put", "greeting", "newer"]).expect(0)));
    machines[0].cli(&["get", "greeting"]).expect(0);
    machines[0].stop().await;
    machines.iter_mut().for_each(Machine::kill);
    let volumes = [1, 2].map(|index| machines[index].unmount());

    start_on(&mut machines[1..], &snapshots[1..]);
    assert_has_greeting(&machines[1], &[]);
    assert_refused(&mut machines[0], &peers, "Keep this data directory").await;

    start_on(&mut machines[1..], &volumes);
    serve(&mut machines[0], &peers, &[]);
    wait_until_healthy(&machines[0]).await;
    assert_eq!(machines[0].cli(&["get", "greeting"]).expect(0).stdout, "newer\n");
}

#[test_tag::tag(long)]
#[tokio::test]
async fn replicas_serve_again_that_release_0_1_4_has_stopped_for_an_outsider() {
    let (mut machines, peers) = cluster(&[]).await;
    let drill = Machine::new();
    for machine in &machines {
        eventually("the replica has stored its memory", SOON, async || {
            let identity = fs::read_to_string(machine.data().join("identity.toml")).unwrap();
            identity.contains("[memory]\n").then_some(()).ok_or(identity)
        })
        .await;
    }

    machines.iter_mut().for_each(Machine::kill);
    for machine in &mut machines {
        let path = machine.data().join("identity.toml");
        let identity = fs::read_to_string(&path).unwrap();
        let cluster_id = identity.lines().find_map(|line| line.strip_prefix("cluster_id = ")).unwrap();
        let marked = identity.replace("[memory]\n", "[memory]\nhas_lost_writes = true\n");
        let rival = format!(
            "[[memory.rivals]]\naddress = '{0}'\nhost = '{0}'\ncluster_id = 7\nis_serving = true\nrevision = 9\n\
             origin = {{ predecessors = [{cluster_id}], address = '{0}' }}\n",
            drill.peer
        );
        fs::write(&path, marked + &rival).unwrap();
        serve(machine, &format!("{peers},{}", drill.peer), &[]);
    }

    wait_until_only_the_outsider_is_missed(&machines[0]).await;
    assert_has_greeting(&machines[2], &[]);
}
