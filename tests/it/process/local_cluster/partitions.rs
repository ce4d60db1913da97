//! `isolate` and `heal`.

use super::{Place, assert_fails};
use crate::support::{cli, repository::root};

/// Runs a command line in which `$0` is the example.
fn assert_stale_read(place: &Place, line: &str) {
    let mut shell = place.shell(line);
    shell.arg(root().join("examples/stale_read.sh"));
    shell.env("QUORATE_ENDPOINTS", [1, 2, 3].map(|id| place.endpoint(id)).join(","));
    let shown = cli::finish(shell).expect(0).stdout;
    assert!(shown.contains("eventual: red\nlinearizable: no answer\n"), "{shown}");
    assert!(shown.ends_with("after healing: green\n"), "{shown}");
}

#[test]
fn the_example_shows_a_stale_read_inside_run() {
    assert_stale_read(&Place::new(), r#"quorate cluster run -- "$0""#);
}

#[test]
fn a_started_cluster_can_be_cut_after_a_restart() {
    let place = Place::new();
    place.start(&[]).expect(0);
    place.run(&["restart", "leader"]).expect(0);
    assert_stale_read(&place, r#""$0""#);

    place.run(&["isolate", "1"]).expect(0);
    place.run(&["isolate", "3"]).expect(0);
    let status = place.status();
    assert_eq!([0, 1, 2].map(|at| status["nodes"][at]["isolated"].clone()), [true, false, true]);
}

#[test]
fn an_isolated_follower_keeps_no_write_waiting() {
    let place = Place::new();
    place.start(&[]).expect(0);
    let all = [1, 2, 3].map(|id| place.endpoint(id)).join(",");
    cli::run(&["transfer-leader", "1", "--endpoints", &all, "--timeout", "30s"]).expect(0);

    place.run(&["isolate", "3"]).expect(0);
    let isolated_first = format!("{},{all}", place.endpoint(3));
    let status = cli::run(&["status", "-o", "json", "--endpoints", &place.endpoint(3)]).stdout;
    assert!(!status.contains(r#""leader_id": 1"#), "{status}");
    cli::run(&["put", "key", "value", "--endpoints", &isolated_first, "--timeout", "30s"]).expect(0);
}

#[test]
fn direct_links_cannot_be_cut() {
    let place = Place::new();
    place.start(&["--direct"]).expect(0);
    assert_fails(place.run(&["isolate", "1"]), 1, "without --direct");
}
