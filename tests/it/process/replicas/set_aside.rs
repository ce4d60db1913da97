//! Data that an operator, a removal or a recovery sets aside.

use std::{fs, path::Path, process::Command};

use super::{
    Machine,
    serve::{assert_has_greeting, cluster, serve},
    voters,
};
use crate::support::cli::{self, Done};

fn run_on(data: &Path, arguments: &[&str]) -> Done {
    cli::run(&[arguments, &["--data-dir", &data.to_string_lossy()]].concat())
}

fn shell(machine: &Machine, script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).current_dir(machine.data()).status().unwrap().success());
}

async fn serve_alone(machine: &mut Machine) {
    let own = machine.peer.clone();
    serve(machine, &own, &[]);
    machine.wait_until_ready().await;
}

async fn lone_replica() -> Machine {
    let mut machine = Machine::new();
    serve_alone(&mut machine).await;
    machine.cli(&["put", "greeting", "hello"]).expect(0);
    machine
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_operator_sets_data_aside_and_gets_it_back() {
    let mut machine = lone_replica().await;
    assert!(run_on(&machine.data(), &["set-aside"]).expect(2).stderr.contains("in use"));
    machine.stop().await;
    shell(&machine, "echo mine > notes");
    assert!(run_on(&machine.data(), &["set-aside"]).expect(0).stdout.ends_with("data/set-aside\n"));
    assert!(run_on(&machine.data(), &["set-aside", "-o", "json"]).expect(0).json()["moved_to"].is_null());

    serve_alone(&mut machine).await;
    machine.cli(&["get", "greeting"]).expect(1);
    machine.stop().await;

    assert!(run_on(&machine.data(), &["set-aside"]).expect(0).stdout.ends_with("data/set-aside-2\n"));
    shell(&machine, "mv set-aside/* .; test -f notes");
    serve_alone(&mut machine).await;
    assert_has_greeting(&machine, &[]);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_second_recovery_keeps_the_data_of_the_first() {
    let mut machine = lone_replica().await;
    machine.stop().await;
    let original = fs::read(machine.data().join("identity.toml")).unwrap();

    run_on(&machine.data(), &["recover", "--yes"]).expect(0);
    run_on(&machine.data(), &["recover", "--yes"]).expect(0);
    assert_eq!(fs::read(machine.data().join("before-recovery/identity.toml")).unwrap(), original);
    serve_alone(&mut machine).await;
    assert_has_greeting(&machine, &[]);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_replica_joins_beside_data_that_was_moved_by_hand() {
    let (mut machines, peers) = cluster(&[]).await;
    machines[2].stop().await;
    shell(&machines[2], "set -- *; mkdir old; mv \"$@\" old");

    serve(&mut machines[2], &peers, &[]);
    assert_eq!(voters(&machines, &[]).await[2], 4);
    assert!(machines[2].data().join("old/identity.toml").exists());
}

#[test_tag::tag(long)]
#[tokio::test]
async fn a_removed_replica_without_room_waits_and_its_data_can_be_read() {
    let (mut machines, peers) = cluster(&[]).await;
    let id = voters(&machines, &[]).await[2].to_string();
    assert_has_greeting(&machines[2], &[]);
    machines[0].cli(&["member", "remove", &id]).expect(0);
    machines[2].exit_code().await;

    // Sparse files make the data look larger than the disk.
    let disk = rustix::fs::statvfs(machines[2].data()).unwrap();
    for number in 0..=(disk.f_blocks * disk.f_frsize) >> 40 {
        let file = fs::File::create(machines[2].data().join(format!("state/sparse-{number}"))).unwrap();
        file.set_len(1 << 40).unwrap();
    }
    serve(&mut machines[2], &peers, &[]);
    machines[2].wait_for_log(&["free space to catch up", "data/before-removal"]).await;
    voters(&machines[..2], &[]).await;

    shell(&machines[2], "mv before-removal ..; rm ../before-removal/state/sparse-*");
    voters(&machines, &[]).await;

    let mut reader = Machine::new();
    reader.mount(&machines[2].disk().join("before-removal"));
    run_on(&reader.data(), &["recover", "--yes"]).expect(0);
    serve_alone(&mut reader).await;
    assert_has_greeting(&reader, &[]);
}
