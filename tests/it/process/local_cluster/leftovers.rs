//! A started cluster holds nothing of its caller's, and can always be ended.

use std::fs;

use super::{Place, assert_fails};
use crate::support::cli;

#[test_tag::tag(slow)]
#[test]
fn nodes_inherit_no_descriptors_and_stop_without_their_directory() {
    let place = Place::new();
    // `cat` ends only when no process has the pipe open.
    let start = format!("quorate cluster start --base-port {} 7>&1 | timeout 50 cat", place.base_port);
    cli::finish(place.shell(&start)).expect(0);
    for id in ["1", "2", "3"] {
        place.run(&["pause", id]).expect(0);
    }

    fs::remove_dir_all(&place.dir).unwrap();
    assert_eq!(place.processes().len(), 4);
    assert_fails(place.start(&[]), 3, "a cluster is running");
    assert_eq!(place.run(&["stop", "-o", "json"]).expect(0).json()["outcome"], "stopped");
    assert_eq!(place.processes(), [""; 0]);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_relay_ends_with_the_last_node() {
    let place = Place::new();
    cli::finish(place.shell(&format!("quorate cluster start --base-port {}", place.base_port))).expect(0);
    for id in ["1", "2", "3"] {
        place.run(&["kill", id]).expect(0);
    }
    place.wait_for_all_processes().await;
}
