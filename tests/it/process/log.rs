//! Tests what members log during an incident, and members that log to a full file, or to a pipe that is closed or never read.

use std::{
    io::{Read, Seek, SeekFrom},
    process::{Child, ChildStderr, Stdio},
    thread,
};

use futures::future::join_all;
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec, signal},
    eventually,
};

/// A member whose output is redirected.
struct Redirected {
    cluster: Cluster,
    process: Child,
}

impl Redirected {
    /// Starts a member whose standard output and standard error are pipes.
    async fn start(level: &str) -> Redirected {
        let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
        let mut command = cluster.serve_command(1, &["--log-level", level, "--shutdown-timeout", "1h"]);
        let process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        Redirected { cluster, process: process.expect("the program starts") }
    }

    /// Performs a thousand writes. At level `trace`, they produce enough output to fill the log
    /// buffer several times.
    async fn flood_log(&self) {
        let node = self.cluster.node(1);
        for _ in 0..10 {
            for written in join_all((0..100).map(|_| node.put("k", "v"))).await {
                written.expect("a write");
            }
        }
    }

    /// Sends SIGTERM. Returns the exit code.
    async fn stop(&mut self) -> Option<i32> {
        signal(self.process.id(), Signal::TERM);
        let ended = eventually("the process exits", SOON, async || {
            self.process.try_wait().expect("a child").ok_or_else(|| "still running".to_owned())
        });
        ended.await.code()
    }
}

impl Drop for Redirected {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Reads a log until EOF on another thread.
fn read(mut log: ChildStderr) -> thread::JoinHandle<String> {
    thread::spawn(move || {
        let mut text = String::new();
        log.read_to_string(&mut text).expect("a log in UTF-8");
        text
    })
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_serves_while_its_log_is_not_read() {
    let mut member = Redirected::start("trace").await;
    member.cluster.wait_ready(1).await;
    member.flood_log().await;
    let log = read(member.process.stderr.take().expect("a pipe"));
    member.cluster.node(1).put("k", "v").await.expect("a write");
    let code = member.stop().await;
    let log = log.join().expect("the log");
    assert_eq!(code, Some(0));
    assert!(log.contains("log lines were lost"), "the lost lines must be reported");
    assert!(log.contains("member has stopped"), "the last lines must be written");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_exits_even_if_its_log_is_not_read() {
    let mut member = Redirected::start("trace").await;
    member.cluster.wait_ready(1).await;
    member.flood_log().await;
    assert_eq!(member.stop().await, Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_closed_outputs_still_starts_and_expires_leases() {
    let mut member = Redirected::start("info").await;
    drop((member.process.stdout.take(), member.process.stderr.take()));
    member.cluster.wait_ready(1).await;
    member.cluster.cli(&["put", "leased", "x", "--ttl", "1s"]).expect(0);
    eventually("the lease expires", SOON, async || {
        let found = member.cluster.cli(&["get", "leased"]);
        if found.code == Some(1) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    assert_eq!(member.stop().await, Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_serves_after_its_log_reaches_the_file_size_limit() {
    const LIMIT: u64 = 1 << 30;
    let mut log = tempfile::tempfile().expect("a file");
    log.seek(SeekFrom::Start(LIMIT)).expect("a sparse file");
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let process =
        cluster.serve_command(1, &["--log-level", "trace"]).stdout(Stdio::null()).stderr(log).spawn();
    let mut member = Redirected { cluster, process: process.expect("the program starts") };
    let limit = Rlimit { current: Some(LIMIT), maximum: Some(LIMIT) };
    prlimit(Some(Pid::from_child(&member.process)), Resource::Fsize, limit).expect("a lower limit");
    member.cluster.wait_ready(1).await;
    member.flood_log().await;
    assert_eq!(member.stop().await, Some(0));
}

/// Waits for a line with all of `words` after the first `from` bytes of member 1's log.
async fn logged(cluster: &Cluster, from: usize, words: &[&str]) {
    eventually(words[0], SOON, async || {
        let log = cluster.log(1).split_off(from);
        let is_logged = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if is_logged { Ok(()) } else { Err(log) }
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_loss_and_return_of_a_member_and_of_the_quorum_are_logged() {
    let mut cluster = Cluster::three().await;
    cluster.kill(2);
    logged(&cluster, 0, &["a member is unreachable", cluster.peer_addr(2)]).await;
    let from = cluster.log(1).len();
    cluster.pause(3);
    logged(&cluster, from, &["cannot reach a quorum"]).await;
    cluster.launch(2, &[]);
    logged(&cluster, from, &["a member is reachable again", cluster.peer_addr(2)]).await;
    logged(&cluster, from, &["reaches a quorum again"]).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn sighup_is_logged_and_ignored() {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    signal(cluster.pid(1), Signal::HUP);
    logged(&cluster, 0, &["ignoring a signal", "SIGHUP"]).await;
    cluster.node(1).put("k", "v").await.unwrap();
    assert_eq!(cluster.stop(1), Some(0));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_warns_of_the_hook_that_slows_its_disk() {
    let delays = tempfile::tempdir().expect("a temporary directory");
    let cluster =
        Cluster::start_with_sync_delays(Spec { members: 1, ..Spec::default() }, delays.path()).await;
    logged(&cluster, 0, &["QUORATE_TEST_DISK", "WARN"]).await;
}
