//! Tests that the process exits even if the member hangs.

use std::{
    fs,
    process::{Command, Stdio},
};

use rustix::process::Signal;
use tokio::net::unix::pipe;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec, signal},
    eventually,
};

/// To make the member hang, the test creates a FIFO at the path of a file that it reads first. Reading the
/// FIFO blocks the member's only runtime thread.
#[tokio::test]
async fn a_hung_member_exits_on_a_signal() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let dir = cluster.data_dir(1);
    fs::create_dir_all(&dir).expect("the data directory");
    let fifo = dir.join("former-cluster");
    let made = Command::new("mkfifo").arg(&fifo).status();
    assert!(made.expect("mkfifo runs").success());

    let mut command = cluster.serve_command(1, &["--threads", "1", "--shutdown-timeout", "100ms"]);
    let mut member = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts");
    let _watchdog = cli::Watchdog::over(member.id());
    // Opening succeeds once the FIFO has a reader, which then waits for as long as the writer stays open.
    let _writer = eventually("the member hangs", SOON, async || {
        pipe::OpenOptions::new().open_sender(&fifo).map_err(|error| error.to_string())
    })
    .await;
    signal(member.id(), Signal::TERM);
    let ended = member.wait().expect("its exit status");
    assert_eq!(ended.code(), Some(3));
}
