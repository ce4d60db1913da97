//! Tests that the process exits even if the member hangs.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use rustix::process::Signal;

use crate::support::{
    cli,
    cluster::{Cluster, Spec, signal},
};

/// To make the member hang, the test creates a FIFO at the path of a file that it reads first. Opening the
/// FIFO blocks the member's only runtime thread.
#[tokio::test]
async fn a_hung_member_exits_on_a_signal() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let dir = cluster.data_dir(1);
    fs::create_dir_all(&dir).expect("the data directory");
    let made = Command::new("mkfifo").arg(dir.join("former-cluster")).status();
    assert!(made.expect("mkfifo runs").success());

    let mut command = cluster.serve_command(1, &["--threads", "1", "--shutdown-timeout", "100ms"]);
    let mut member =
        command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts");
    let mut lines = BufReader::new(member.stdout.take().expect("a pipe")).lines();
    lines.next().expect("the first line, once the member handles signals").expect("text");
    let watchdog = cli::Watchdog::over(member.id());
    signal(member.id(), Signal::TERM);
    let ended = member.wait().expect("its exit status");
    assert!(!watchdog.fired(), "the process did not exit");
    assert_eq!(ended.code(), Some(3));
}
