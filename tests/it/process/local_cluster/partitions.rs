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

#[test_tag::tag(slow)]
#[test]
fn the_example_shows_a_stale_read_inside_run() {
    assert_stale_read(&Place::new(), r#"quorate cluster run -- "$0""#);
}

#[test_tag::tag(slow)]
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

#[test_tag::tag(slow)]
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

#[test_tag::tag(slow)]
#[test]
fn five_members_split_into_two_and_three_whichever_side_is_named() {
    let place = Place::new();
    place.start(&["--nodes", "5"]).expect(0);
    let at =
        |id: u32, arguments: &[&str]| cli::run(&[arguments, &["--endpoints", &place.endpoint(id)]].concat());
    let read =
        |id: u32| at(id, &["get", "key", "--consistency", "eventual", "--route", &id.to_string()]).stdout;
    at(1, &["put", "key", "old", "--timeout", "30s"]).expect(0);

    for (named, old, new) in [("1,2", "old", "new"), ("3,4,5", "new", "newer")] {
        at(1, &["transfer-leader", "1", "--timeout", "30s"]).expect(0);
        at(2, &["get", "key", "--route", "2", "--timeout", "30s"]).expect(0);
        let split = place.run(&["isolate", named, "-o", "json"]).expect(0);
        assert_eq!(split.stderr, "");
        assert!(split.json()["leader"].as_u64() > Some(2), "{}", split.stdout);

        at(3, &["put", "key", new, "--timeout", "30s"]).expect(0);
        assert_eq!([1, 2].map(|id| read(id).trim().to_owned()), [old, old]);

        place.run(&["heal"]).expect(0);
        assert_eq!([1, 2].map(|id| read(id).trim().to_owned()), [new, new]);
    }
}

#[test_tag::tag(slow)]
#[test]
fn a_member_leaves_its_group_when_it_is_isolated_again() {
    let place = Place::new();
    place.start(&[]).expect(0);
    assert_fails(place.run(&["isolate", "1", "1"]), 2, "member 1 is named twice");
    assert_fails(place.run(&["isolate", "1", "2", "3"]), 2, "no link would be cut");
    assert_fails(place.run(&["isolate", "1", "4"]), 2, "there is no member 4");
    assert_eq!(place.status()["nodes"][0]["isolated"], false);

    let shown = place.run(&["isolate", "1", "2"]).expect(0).stdout;
    assert!(shown.starts_with("member 1 is isolated with member 2; clients still reach it at"), "{shown}");

    assert!(place.run(&["isolate", "2", "3"]).expect(0).stderr.is_empty());
    let shown = place.run(&["status"]).expect(0).stdout;
    let groups: Vec<_> = shown.lines().take(3).filter_map(|line| line.rsplit("  ").next()).collect();
    assert_eq!(groups, ["isolated", "isolated with member 3", "isolated with member 2"]);
}

#[test_tag::tag(slow)]
#[test]
fn direct_links_cannot_be_cut() {
    let place = Place::new();
    place.start(&["--direct"]).expect(0);
    assert_fails(place.run(&["isolate", "1"]), 1, "without --direct");
}
