//! A command that fails says why, and leaves no node running.

use std::{fs, net::TcpListener, process::Stdio};

use quorate_platform::Process;
use rustix::process::Signal;

use super::{Place, assert_fails};
use crate::support::{SOON, cli, cluster::signal, eventually};

#[test_tag::tag(slow)]
#[test]
fn a_port_in_use_is_named_before_anything_is_created() {
    let place = Place::new();
    let port = place.base_port + 103;
    let _other = TcpListener::bind(format!("127.0.0.1:{port}")).unwrap();
    let refused = place.start(&["-o", "json"]);
    assert_eq!(refused.json()["error"]["reason"], "port_in_use");
    assert_fails(refused, 3, &format!("port {port} is in use"));
    assert!(!place.dir.exists());
}

#[test_tag::tag(slow)]
#[test]
fn a_node_that_exits_at_its_start_stops_the_others() {
    let place = Place::new();
    place.write("node-3/data", "not a directory");
    let failed = place.start(&[]).expect(3);
    let last = failed.stderr.lines().last().unwrap();
    assert!(
        last.starts_with("quorate: member 3 stopped during startup") && last.contains("node-3/data"),
        "{last}"
    );
    for id in 1..=3 {
        TcpListener::bind(place.endpoint(id)).expect("a free port");
        assert_eq!(place.pid(id), None);
    }
}

#[test_tag::tag(slow)]
#[test]
fn nodes_inherit_variables() {
    let place = Place::new();
    let mut start = place.start_command(&[]);
    start.env("QUORATE_HEARTBEAT", "soon");
    assert_fails(cli::finish(start), 3, "stopped during startup: invalid value 'soon'");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_interrupted_start_stops_its_nodes() {
    let place = Place::new();
    // `sh serve …` runs this file, so the nodes never become ready.
    fs::write(place.parent.path().join("serve"), "while sleep 0.1; do :; done").unwrap();
    let start = place.start_command(&["--program", "sh"]).stderr(Stdio::piped()).spawn().unwrap();
    let pids = eventually("all members run", SOON, async || {
        (1..=3)
            .map(|id| place.pid(id).ok_or(format!("member {id} has no pid")))
            .collect::<Result<Vec<_>, _>>()
    });
    let pids = pids.await;
    signal(start.id(), Signal::INT);
    let output = start.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "quorate: interrupted by SIGINT\n");
    for pid in pids {
        assert!(Process::find(pid).is_none_or(|process| process.has_exited), "{pid} is still running");
    }
}

#[test_tag::tag(slow)]
#[test]
fn bad_arguments_are_refused() {
    let place = Place::new();
    assert_fails(place.run(&["start", "--nodes", "4"]), 2, "3 or 5");
    assert_fails(place.run(&["start", "--base-port", "80"]), 2, "between 1024 and 65400");
    assert_fails(place.run(&["start", "--log-store", "memory"]), 2, "wal or sled");
    assert_fails(place.run(&["status"]), 1, "create one with `quorate cluster start --dir '");
    assert!(!place.dir.exists());
    place.create();
    assert_fails(place.run(&["kill", "4"]), 2, "between 1 and 3");
    assert_fails(place.run(&["kill", "boss"]), 2, "or `leader`");
    assert_fails(place.run(&["kill", "leader"]), 1, "no running member is the leader");
}
