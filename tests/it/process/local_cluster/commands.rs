//! What each command does to a healthy cluster.

use std::thread;

use rustix::process::{Pid, getpgid};

use super::{Place, as_told, assert_fails};
use crate::support::cli;

#[test_tag::tag(slow)]
#[test]
fn a_cluster_keeps_its_data_through_every_command() {
    let place = Place::new();
    let mut start = place.start_command(&["--log-store", "sled"]);
    // These variables belong to another cluster.
    start.env("QUORATE_LISTEN_CLIENT", "127.0.0.1:1").env("QUORATE_ENDPOINTS", "127.0.0.1:1");
    start.env("QUORATE_CLIENT_TLS_CA", "missing.pem").env("QUORATE_ELECTION_TIMEOUT_MAX", "1s");
    start.env("QUORATE_ELECTION_TIMEOUT_MIN", "700ms");
    let started = cli::finish(start).expect(0);
    assert!(started.stderr.contains("QUORATE_LISTEN_CLIENT is ignored"), "{started:?}");
    assert!(started.stdout.contains("\n  quorate put greeting hello\n"), "{started:?}");
    as_told(&started, &["put", "greeting", "hello"]).expect(0);

    let pid = Pid::from_raw(place.pid(1).unwrap().try_into().unwrap());
    assert_eq!(getpgid(pid).ok(), pid, "a hangup of the terminal would reach the member");
    assert_fails(place.start(&[]), 3, "a cluster is running");
    assert_fails(place.run(&["clean"]), 3, "`stop` it first");

    let killed = place.run(&["kill", "leader", "-o", "json"]).expect(0).json();
    let id = killed["id"].to_string();
    assert_eq!(killed["state"], "stopped");
    assert_fails(place.run(&["pause", &id]), 1, &format!("member {id} is not running"));
    assert_eq!(as_told(&started, &["get", "greeting"]).expect(0).stdout.trim(), "hello");
    place.run(&["restart", &id]).expect(0);

    // `start` brings back a killed member, and leaves the others running.
    let survivor = place.pid(1);
    place.run(&["kill", "2"]).expect(0);
    assert!(
        place.run(&["heal"]).expect(0).stderr.contains("member 2 is not running: `quorate cluster start`")
    );
    assert_fails(place.start(&["--round-trip", "5ms"]), 3, "a cluster is running");
    place.start(&[]).expect(0);
    assert_eq!(place.states(), ["running"; 3]);
    assert_eq!(place.pid(1), survivor);

    let elsewhere = tempfile::tempdir().unwrap();
    let mut stop = cli::command();
    stop.args(["cluster", "stop"]).current_dir(&elsewhere);
    let hint = cli::finish(stop).expect(0).stderr;
    assert!(hint.contains(place.parent.path().to_str().unwrap()), "{hint}");

    assert_eq!(place.run(&["pause", "2"]).expect(0).stdout, "member 2 is paused\n");
    assert_eq!(place.states(), ["running", "paused", "running"]);
    assert!(place.start(&[]).stderr.contains("`quorate cluster resume 2`"));
    place.run(&["resume", "2"]).expect(0);
    place.run(&["pause", "3"]).expect(0);
    assert_eq!(place.states(), ["running", "running", "paused"]);
    place.run(&["stop"]).expect(0);
    assert_eq!(place.states(), ["stopped"; 3]);

    assert_fails(place.start(&["--nodes", "5"]), 2, "was created with --nodes 3, not --nodes 5:");
    let again = place.run(&["start", "-o", "json"]).expect(0).json();
    assert_eq!(again["endpoints"][0], place.endpoint(1));
    assert_eq!(as_told(&started, &["get", "greeting"]).expect(0).stdout.trim(), "hello");

    place.run(&["stop"]).expect(0);
    assert_eq!(place.run(&["clean", "-o", "json"]).expect(0).json()["outcome"], "deleted");
    assert!(!place.dir.exists());
}

#[test_tag::tag(slow)]
#[test]
fn commands_may_run_at_the_same_time() {
    let place = &Place::new();
    let mut starts = thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| place.start(&[]))).map(|run| run.join().unwrap())
    });
    starts.sort_by_key(|done| done.code);
    let [winner, loser] = starts;
    winner.expect(0);
    loser.expect(3);
    assert_eq!(place.states(), ["running"; 3]);

    // Neither node can become ready without the other.
    place.run(&["stop"]).expect(0);
    thread::scope(|scope| {
        for id in ["1", "2"] {
            scope.spawn(move || place.run(&["restart", id]).expect(0));
        }
    });
    assert_eq!(place.states(), ["running", "running", "stopped"]);
}
