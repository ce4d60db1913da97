//! `quorate serve --peers`.

use std::{array, fs};

use quorate::Client;

use super::{Machine, list, voters};
use crate::support::{SOON, cli, eventually};

pub(super) fn serve(machine: &mut Machine, peers: &str, flags: &[&str]) {
    let mut command = cli::command();
    command.args(["serve", "--data-dir", "data", "--peers", peers]).args(flags);
    command.args(["--advertise-peer", &machine.peer, "--advertise-client", &machine.client]);
    machine.spawn(command);
}

pub(super) fn three() -> ([Machine; 3], String) {
    let machines = array::from_fn(|_| Machine::new());
    let peers = list(&machines);
    (machines, peers)
}

/// Starts a cluster of three replicas that has the key `greeting`.
pub(super) async fn cluster(flags: &[&str]) -> ([Machine; 3], String) {
    let (mut machines, peers) = three();
    machines.iter_mut().for_each(|machine| serve(machine, &peers, flags));
    voters(&machines, &[]).await;
    machines[0].cli(&["put", "greeting", "hello"]).expect(0);
    (machines, peers)
}

pub(super) fn assert_has_greeting(machine: &Machine, login: &[&str]) {
    assert_eq!(machine.cli(&[login, &["get", "greeting"]].concat()).expect(0).stdout, "hello\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_waiting_replica_says_for_whom() {
    let (mut machines, peers) = three();
    let [first, second, third] = &mut machines;
    serve(second, &peers, &[]);
    second
        .wait_for_log(&["a new cluster needs an answer from every replica", &first.peer, &third.peer])
        .await;

    let alone = first.peer.clone();
    serve(first, &alone, &[]);
    first.wait_until_ready().await;
    serve(third, &peers, &[]);
    third.wait_for_log(&["no member has this replica in its `peers`", &first.peer]).await;
    first.stop().await;
    serve(first, &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[0], 1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_lost_disk_heals_with_peer_tls_and_users() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    for arguments in [&["ca"][..], &["member", "127.0.0.1"]] {
        cli::run(&[&["cert"], arguments, &["--dir", &path("")]].concat()).expect(0);
    }
    let (ca, cert, key) = (path("ca.pem"), path("127.0.0.1.pem"), path("127.0.0.1-key.pem"));
    let tls = ["--peer-tls-ca", &ca, "--peer-tls-cert", &cert, "--peer-tls-key", &key];
    let (mut machines, peers) = cluster(&tls).await;
    let password = path("password");
    fs::write(&password, "secret").expect("a file");
    machines[0].cli(&["user", "add", "root", "--new-password-file", &password]).expect(0);
    machines[0].cli(&["auth", "enable"]).expect(0);

    machines[0].lose_disk();
    serve(&mut machines[0], &peers, &tls);
    let root = ["--user", "root", "--password-file", &password];
    assert_eq!(voters(&machines, &root).await[0], 4);
    assert_has_greeting(&machines[0], &root);
    let anonymous = machines[0].cli(&["get", "greeting"]).expect(5);
    assert!(anonymous.stderr.contains("credentials are required"), "{anonymous:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn another_spelling_of_a_lost_members_address_adds_no_voter() {
    let (mut machines, peers) = cluster(&[]).await;
    let [first, _, lost] = &mut machines;
    let (listened, respelled) = (lost.peer.clone(), lost.peer.replace("127.0.0.1", "localhost"));
    let peers = peers.replace(&listened, &respelled);
    first.stop().await;
    serve(first, &peers, &[]);
    first.wait_until_ready().await;
    lost.lose_disk();
    lost.peer = respelled;
    serve(lost, &peers, &["--listen-peer", &listened]);
    lost.wait_for_log(&["waiting for other replicas", &listened, "leads to this replica too"]).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn two_lost_disks_of_three_wait_for_a_recovery() {
    let (mut machines, peers) = cluster(&[]).await;
    let [first, second, survivor] = &mut machines;
    assert_has_greeting(survivor, &[]);
    first.lose_disk();
    second.lose_disk();
    serve(first, &peers, &[]);
    serve(second, &peers, &[]);
    for empty in [first, second] {
        empty.wait_for_log(&["waiting for other replicas", "quorate recover"]).await;
        assert!(!empty.is_ready().await);
    }

    survivor.stop().await;
    cli::run(&["recover", "--yes", "--data-dir", &survivor.disk().join("data").display().to_string()])
        .expect(0);
    serve(survivor, &peers, &[]);
    voters(&machines, &[]).await;
    assert_has_greeting(&machines[0], &[]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_backup_is_restored_with_the_settings_of_any_replica_and_a_mirror_follows() {
    let (mut machines, peers) = cluster(&[]).await;
    let backup = machines[0].dir.path().join("backup").display().to_string();
    machines[0].cli(&["backup", "save", &backup]).expect(0);
    machines[0].cli(&["put", "later", "not in the backup"]).expect(0);
    let client = Client::connect(machines.iter().map(|machine| machine.client.clone())).expect("a client");
    let mirror = client.mirror("").await.expect("a mirror");
    assert_eq!(mirror.snapshot().len(), 2);
    machines.iter_mut().for_each(Machine::lose_disk);

    let (data, own) = (machines[1].disk().join("data").display().to_string(), &machines[1].peer);
    cli::run(&["restore", &backup, "--data-dir", &data, "--peers", &peers, "--advertise-peer", own])
        .expect(0);
    machines.iter_mut().for_each(|machine| serve(machine, &peers, &[]));
    voters(&machines, &[]).await;
    assert_has_greeting(&machines[0], &[]);

    machines[0].cli(&["put", "restored", "yes"]).expect(0);
    let keys = || mirror.snapshot().iter().map(|pair| pair.key.clone()).collect::<Vec<_>>();
    let follows = async || (keys() == ["greeting", "restored"]).then_some(()).ok_or(format!("{:?}", keys()));
    eventually("the mirror follows the restored cluster", SOON, follows).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn replicas_that_expect_different_voters_name_the_setting() {
    let (mut machines, peers) = three();
    let [first, second, third] = &mut machines;
    serve(first, &peers, &[]);
    serve(second, &peers, &["--voters-max", "1"]);
    serve(third, &peers, &["--voters-max", "1"]);
    let logs = async || Some(machines.iter().map(Machine::log).collect::<String>());
    let is_named =
        async || logs().await.filter(|log| log.contains("voters_max")).ok_or("no advice".to_owned());
    let log = eventually("a replica names the setting", SOON, is_named).await;
    assert!(!log.contains(&u64::MAX.to_string()), "{log}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_cluster_with_ids_switches_to_peers_by_a_rolling_restart() {
    let (mut machines, peers) = three();
    let ids = [30, 10, 20];
    let members =
        ids.iter().zip(&machines).map(|(id, its)| format!("--member={id}={},{}", its.peer, its.client));
    let members: Vec<_> = members.collect();
    for (id, machine) in ids.iter().zip(&mut machines) {
        let mut command = cli::command();
        command.args(["serve", "--data-dir", "data", "--id", &id.to_string()]).args(&members);
        machine.spawn(command);
    }
    voters(&machines, &[]).await;
    machines[0].cli(&["put", "greeting", "hello"]).expect(0);

    for machine in &mut machines {
        machine.stop().await;
        serve(machine, &peers, &[]);
        machine.wait_until_ready().await;
    }
    assert_eq!(voters(&machines, &[]).await, ids);
    machines[1].lose_disk();
    serve(&mut machines[1], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await, [30, 31, 20]);
    assert_has_greeting(&machines[1], &[]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_was_removed_while_it_was_down_joins_again() {
    let (mut machines, peers) = cluster(&[]).await;
    let id = voters(&machines, &[]).await[2];
    machines[2].stop().await;
    machines[0].cli(&["member", "remove", &id.to_string()]).expect(0);
    voters(&machines[..2], &[]).await;

    serve(&mut machines[2], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[2], 4);
    machines[2].wait_for_log(&["has left its cluster", "moved_to"]).await;
    assert_has_greeting(&machines[2], &[]);
}
