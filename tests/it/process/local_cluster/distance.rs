//! `--round-trip`.

use std::time::{Duration, Instant};

use super::{Place, assert_fails};
use crate::support::cli;

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Returns the shortest time of a few puts.
fn time_of_a_put(place: &Place) -> Duration {
    let put = || {
        let mut shell = place.shell("quorate put k v");
        shell.env("QUORATE_ENDPOINTS", [1, 2, 3].map(|id| place.endpoint(id)).join(","));
        let began = Instant::now();
        cli::finish(shell).expect(0);
        began.elapsed()
    };
    (0..3).map(|_| put()).min().unwrap()
}

#[test]
fn the_distance_outlasts_a_partition_and_a_stop_and_can_be_changed() {
    let place = Place::new();
    let shown = place.start(&["--round-trip", "100ms"]).expect(0).stdout;
    assert!(shown.contains("a round trip between two members takes 100ms"), "{shown}");
    place.run(&["isolate", "1"]).expect(0);
    place.run(&["heal"]).expect(0);
    assert!(time_of_a_put(&place) >= ROUND_TRIP);

    place.run(&["stop"]).expect(0);
    assert_fails(place.start(&["--direct"]), 2, "leave out --direct");
    place.start(&[]).expect(0);
    assert!(time_of_a_put(&place) >= ROUND_TRIP);

    place.run(&["stop"]).expect(0);
    let shown = place.start(&["--round-trip", "0ms", "--direct"]).expect(0).stdout;
    assert!(!shown.contains("round trip"), "{shown}");
}

#[test]
fn a_distance_at_which_no_leader_lasts_is_refused() {
    assert_fails(Place::new().start(&["--round-trip", "1s"]), 2, "at most 300ms");
}
