//! Members that respond slowly, because of `--round-trip` or a busy machine.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::spawn_blocking,
    time::sleep,
};

use super::{Place, assert_fails};
use crate::support::{SOON, cli, eventually, ports};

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

#[test_tag::tag(slow)]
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

#[test_tag::tag(slow)]
#[test]
fn a_distance_at_which_no_leader_lasts_is_refused() {
    assert_fails(Place::new().start(&["--round-trip", "1s"]), 2, "at most 300ms");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_member_that_takes_seconds_to_respond_still_starts() {
    let place = Place::new();
    let hidden = ports::free_addr();

    // Member 1 listens on the hidden port, and clients reach it through a slow proxy.
    let program = place.parent.path().join("member");
    let hide = format!(r#"case "$*" in *node-1*) set -- "$@" --listen-client {hidden} ;; esac"#);
    let script = format!("#!/bin/sh\n{hide}\nexec '{}' \"$@\"\n", cli::binary().display());
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();

    let start = place.start_command(&["--program", program.to_str().unwrap()]);
    let started = spawn_blocking(|| cli::finish(start));

    // The member's usual port must be free until the command has checked it.
    eventually("the member listens", SOON, async || {
        TcpStream::connect(&hidden).await.map_err(|error| error.to_string())
    })
    .await;
    tokio::spawn(forward_late(TcpListener::bind(place.endpoint(1)).await.unwrap(), hidden));

    started.await.unwrap().expect(0);
}

/// Forwards each connection to `target`, beginning 1.5 s after it was accepted.
async fn forward_late(listener: TcpListener, target: String) {
    while let Ok((mut client, _)) = listener.accept().await {
        let target = target.clone();
        tokio::spawn(async move {
            sleep(Duration::from_millis(1500)).await;
            copy_bidirectional(&mut client, &mut TcpStream::connect(target).await?).await
        });
    }
}
