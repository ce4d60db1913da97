//! Tests that the process exits even if the member hangs or its disk fails.

use std::{
    fs,
    process::{Command, Stdio},
};

use rustix::process::Signal;
use tokio::net::unix::pipe;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec, signal},
    eventually, needs,
};

/// To make the member hang, the test creates a FIFO at the path of a file that it reads first. Reading the
/// FIFO blocks the member's only runtime thread.
#[test_tag::tag(slow)]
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

/// A library that makes every fsync fail while the file in the variable `BROKEN` exists.
const FAILING_DISK: &str = r#"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
int fsync(int file) { return access(getenv("BROKEN"), F_OK) ? 0 : (errno = EIO, -1); }
int fdatasync(int file) { return fsync(file); }
"#;

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_fsync_ends_a_member_with_3() {
    needs::require!(tool("cc"));
    let dir = tempfile::tempdir().expect("a directory");
    let [source, library, broken] = ["disk.c", "disk.so", "broken"].map(|name| dir.path().join(name));
    fs::write(&source, FAILING_DISK).expect("the source");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.expect("cc runs").success());

    for log_store in ["wal", "sled"] {
        let mut cluster = Cluster::prepare(Spec { members: 1, log_store, ..Spec::default() }).await;
        let mut command = cluster.serve_command(1, &[]);
        command.env("LD_PRELOAD", &library).env("BROKEN", &broken);
        cluster.spawn(1, command);
        cluster.wait_ready(1).await;
        fs::write(&broken, "").expect("a file");
        assert_ne!(cluster.cli(&["put", "key", "value", "--timeout", "1s"]).code, Some(0));
        assert_eq!(cluster.wait_exit(1), Some(3), "{}", cluster.log(1));
        fs::remove_file(&broken).expect("the file");
    }
}
