//! The commands leave other processes and other files alone.

use std::{fs, process::Command};

use quorate_commands::launcher::{MemberDir, Process};

use super::{Place, assert_fails, names_in};
use crate::support::{SOON, eventually};

/// Starts a process with the arguments of node 1, which has its data in `data_dir`.
async fn pretend(place: &Place, data_dir: &str) -> Process {
    let mut shell = Command::new("sh");
    shell.current_dir(&place.dir).args(["-c", "echo started; while sleep 0.1; do :; done"]);
    shell.args(["serve", "--id", "1", "--data-dir", data_dir]);
    let dir = MemberDir::new(&place.dir, 1);
    let logged = dir.log_bytes();
    let process = Process::start(shell, dir.path()).unwrap();
    let started = async || (dir.log_bytes() > logged).then_some(()).ok_or("it has printed nothing".into());
    eventually("the shell starts", SOON, started).await;
    place.write("node-1/pid", &format!("{}\n", process.pid()));
    process
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_stale_pid_file_leads_to_no_signal() {
    let (place, other) = (Place::new(), Place::new());
    place.create();
    other.write("node-1/log", "");
    let dir = place.dir.display();
    for data_dir in [format!("{}/node-1/data", other.dir.display()), format!("{dir}/node-1/data-2")] {
        let stranger = pretend(&place, &data_dir).await;
        assert_eq!(place.states(), ["stopped"; 3]);
        assert_fails(place.run(&["kill", "1"]), 1, "member 1 is not running");
        place.run(&["stop"]).expect(0);
        assert!(stranger.is_alive());
    }
    // The released script does not normalize the paths of the nodes that it starts.
    let own = pretend(&place, &format!("{dir}/.//node-1/data")).await;
    place.run(&["stop"]).expect(0);
    assert!(!own.is_alive());
}

#[test_tag::tag(slow)]
#[test]
fn clean_deletes_only_the_files_of_a_cluster() {
    let place = Place::new();
    place.write("node-1/data/log", "");
    place.write("certs/ca-key.pem", "");
    place.write("notes", "");
    assert!(place.run(&["clean"]).expect(0).stdout.starts_with("there is no cluster in"));

    place.write("settings", "theme=dark\n");
    assert_fails(place.run(&["clean"]), 2, "does not describe a cluster");
    assert_fails(place.start(&[]), 2, "does not describe a cluster");
    assert_eq!(fs::read_to_string(place.dir.join("settings")).unwrap(), "theme=dark\n");
    assert_eq!(names_in(&place.dir), ["certs", "node-1", "notes", "settings"]);

    place.write("settings", "NODES=3\nBASE_PORT=7400\nLOG_STORE=wal\nTLS=yes\n");
    place.write("node-2/notes", "");
    assert!(place.run(&["clean"]).expect(0).stdout.contains("kept everything else"));
    assert_eq!(names_in(&place.dir), ["certs", "node-2", "notes"]);
}
