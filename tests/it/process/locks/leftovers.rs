//! What `quorate lock` does with the processes that its command leaves running.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    path::PathBuf,
    process::{ChildStderr, Command, Stdio},
};

use quorate_lab::torture::cluster::proxy::{CLIENTS, LinkFault};
use rustix::process::Signal;
use tempfile::TempDir;

use super::command::{
    Started, assert_gone_before_next_holder, is_running, quorate, quorate_by_proxy, written_line,
};
use crate::support::{
    cli::Done,
    cluster::{Cluster, Spec, signal},
    needs,
};

/// A leftover in a process group of its own, which ignores SIGTERM and writes its pid to the file.
const STUBBORN: &str = r#"set -m; (trap '' TERM; echo $BASHPID > "$0"; exec sleep 600) >/dev/null 2>&1 &
    until [ -s "$0" ]; do sleep 0.01; done"#;

/// A member, and a file that scripts know as `$0`.
pub(super) struct Jobs {
    pub cluster: Cluster,
    pub file: PathBuf,
    _dir: TempDir,
}

impl Jobs {
    pub async fn new() -> Jobs {
        let dir = tempfile::tempdir().expect("a directory");
        let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
        Jobs { cluster, file: dir.path().join("file"), _dir: dir }
    }

    pub fn arguments<'a>(&'a self, command: &[&'a str], script: &'a str) -> Vec<&'a str> {
        [command, &["--", "bash", "-c", script, self.file.to_str().expect("text")]].concat()
    }

    pub fn run(&self, command: &[&str], script: &str) -> Done {
        self.cluster.cli(&self.arguments(command, script))
    }

    pub fn written(&self) -> String {
        fs::read_to_string(&self.file).unwrap_or_default()
    }

    /// Starts a job, and waits until only a stubborn leftover remains of it.
    async fn with_leftover(&self, ttl: &str) -> (Started, u32, BufReader<ChildStderr>) {
        let arguments = self.arguments(&["lock", "job", "--grace", "10m", "--ttl", ttl], STUBBORN);
        self.until_leftover(quorate(&self.cluster, &arguments)).await
    }

    async fn until_leftover(&self, mut lock: Command) -> (Started, u32, BufReader<ChildStderr>) {
        let holder = lock.stderr(Stdio::piped()).spawn();
        let mut holder = Started(holder.expect("the program starts"));
        let mut notes = BufReader::new(holder.0.stderr.take().expect("piped"));
        assert!(notes.by_ref().lines().map_while(Result::ok).any(|note| note.contains("keeping the lock")));
        (holder, written_line(&self.file).await.trim().parse().expect("a process id"), notes)
    }
}

/// Regression: the writer was killed as soon as the command exited.
#[test_tag::tag(slow)]
#[tokio::test]
async fn an_output_writer_finishes_under_a_lock_and_under_a_leadership() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    for command in [&["lock", "job"][..], &["elect", "boss", "me"]] {
        let done = jobs.run(command, r#"exec > >(sleep 0.3; tac > "$0"); seq 3; exit 7"#).expect(7);
        assert_eq!(jobs.written(), "3\n2\n1\n", "{done:?}");
        assert!(!done.stderr.contains("SIG"), "{done:?}");
        fs::remove_file(&jobs.file).expect("a file");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_job_without_leftovers_does_not_wait() {
    needs::require!(tool("bash"));
    let done = Jobs::new().await.run(&["lock", "job", "--grace", "10m"], "true").expect(0);
    assert!(done.stderr.is_empty(), "{done:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_writer_that_keeps_working_outlasts_the_grace_period() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let script = r#"exec > >(while read -r line; do sleep 0.1; echo $line; done > "$0"); seq 30"#;
    let done = jobs.run(&["lock", "job", "--grace", "1s"], script).expect(0);
    assert_eq!(jobs.written().lines().count(), 30, "{done:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_writer_finishes_after_the_leftover_that_kept_its_input_open_is_ended() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let done = jobs.run(&["lock", "job", "--grace", "1s"], r#"exec > >(tac > "$0"); sleep 600 & seq 2"#);
    assert_eq!(jobs.written(), "2\n1\n", "{done:?}");
    assert!(done.stderr.contains("SIGTERM") && done.stderr.contains("sleep (pid"), "{done:?}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_writer_that_is_stuck_or_never_finishes_is_ended_with_a_warning() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    for writer in ["sleep 600", "while :; do sleep 0.01; done"] {
        let done = jobs.run(&["lock", "job", "--grace", "100ms"], &format!("exec > >({writer})")).expect(0);
        assert!(done.stderr.contains("output may be incomplete"), "{done:?}");
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_leftover_that_ignores_sigterm_is_killed_and_named() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let done = jobs.run(&["lock", "job", "--grace", "100ms"], STUBBORN).expect(0);
    let pid = jobs.written().trim().parse().expect("a process id");
    let notes: Vec<_> = done.stderr.lines().filter(|note| note.contains(&format!("(pid {pid})"))).collect();
    assert!(
        matches!(notes[..], [term, kill] if term.contains("sent SIGTERM") && kill.contains("sent SIGKILL")),
        "{done:?}"
    );
    assert!(!is_running(pid));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_lock_is_held_during_the_wait_until_a_signal_ends_it() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let (mut holder, leftover, mut notes) = jobs.with_leftover("1h").await;
    jobs.cluster.cli(&["lock", "job", "--wait", "0s", "--", "true"]).expect(1);
    signal(holder.0.id(), Signal::TERM);
    assert_gone_before_next_holder(&jobs.cluster, "job", leftover);
    assert_eq!(holder.exit_code(), Some(0));
    let mut said = String::new();
    notes.read_to_string(&mut said).expect("text");
    assert!(said.contains("interrupted by a signal"), "{said}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_leftover_does_not_outlive_a_holder_that_is_killed_or_stopped_during_the_wait() {
    needs::require!(tool("bash"));
    for sent in [Signal::KILL, Signal::STOP] {
        let jobs = Jobs::new().await;
        let (holder, leftover, _notes) = jobs.with_leftover("3s").await;
        signal(holder.0.id(), sent);
        assert_gone_before_next_holder(&jobs.cluster, "job", leftover);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_leftover_is_killed_before_a_lock_that_cannot_be_renewed_expires() {
    needs::require!(tool("bash"));
    let jobs = Jobs::new().await;
    let arguments = jobs.arguments(&["lock", "job", "--grace", "10m", "--ttl", "4s"], STUBBORN);
    let (lock, network) = quorate_by_proxy(&jobs.cluster, &arguments).await;
    let (mut holder, leftover, notes) = jobs.until_leftover(lock).await;
    network.inject([(CLIENTS, 1)], LinkFault::Cut);
    assert_gone_before_next_holder(&jobs.cluster, "job", leftover);
    network.heal();
    assert!(notes.lines().map_while(Result::ok).any(|note| note.contains("the lock is being lost")));
    assert_eq!(holder.exit_code(), Some(3));
}
