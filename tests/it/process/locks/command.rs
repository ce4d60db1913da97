//! Tests of `quorate lock`, `elect` and `observe`.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use quorate_client::recipes::{LockOptions, Recipes};
use quorate_lab::torture::cluster::proxy::{CLIENTS, LinkFault, Network};
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::sleep;

use super::candidate::one_member;
use crate::support::{
    SOON,
    cli::{Watchdog, command, finish},
    cluster::{Cluster, signal},
    eventually,
    load::connect,
    needs,
};

pub(super) fn quorate(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = command();
    command.args(["--endpoints", &cluster.endpoints().join(",")]).args(arguments);
    command
}

/// Like [`quorate`], but the command reaches member 1 through the returned proxy, which needs a runtime thread.
pub(super) async fn quorate_by_proxy(cluster: &Cluster, arguments: &[&str]) -> (Command, Network) {
    let member = [(1, cluster.client_addr(1).to_owned())].into();
    let network = Network::start(&[].into(), &member).await.expect("a port for the proxy");
    let mut command = command();
    command.arg("--endpoints").args(network.client_addr(1)).args(arguments);
    (command, network)
}

/// A running command. Dropping it kills the process.
pub(super) struct Started(pub Child);

impl Started {
    /// Waits for the process to exit, and returns its exit code. Panics if it hangs.
    pub fn exit_code(&mut self) -> Option<i32> {
        let _watchdog = Watchdog::over(self.0.id());
        self.0.wait().expect("an exit status").code()
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn start(mut command: Command) -> Started {
    Started(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts"))
}

/// Reads the first line of output. Returns it with the rest of the stream.
fn line(started: &mut Started) -> (String, BufReader<std::process::ChildStdout>) {
    let mut out = BufReader::new(started.0.stdout.take().expect("piped"));
    let mut text = String::new();
    out.read_line(&mut text).expect("a line");
    (text.trim_end().to_owned(), out)
}

/// Waits until the command has written a complete line to a file.
pub(super) async fn written_line(path: &Path) -> String {
    eventually("the command writes a line", SOON, async || match fs::read_to_string(path) {
        Ok(text) if text.ends_with('\n') => Ok(text),
        Ok(text) => Err(text),
        Err(error) => Err(error.to_string()),
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn lock_runs_a_command_with_key_and_token_and_returns_its_exit_code() {
    let cluster = Cluster::three().await;
    let script = "echo $QUORATE_LOCK_KEY $QUORATE_FENCING_TOKEN; exit 7";
    let done = cluster.cli(&["lock", "job", "--", "sh", "-c", script]).expect(7);
    let (key, token) = done.stdout.trim().split_once(' ').expect("two words");
    assert!(key.starts_with("job/") && token.parse::<u64>().is_ok_and(|token| token > 1), "{done:?}");
    cluster.cli(&["lock", "inspect", "job"]).expect(1);
    let guarded = "exec \"$0\" --endpoints \"$1\" put total 7 \
                   --guard \"$QUORATE_LOCK_KEY:$QUORATE_FENCING_TOKEN\"";
    let (program, endpoints) = (crate::support::cli::binary(), cluster.endpoints().join(","));
    let program = program.display().to_string();
    cluster.cli(&["lock", "job", "--", "sh", "-c", guarded, &program, &endpoints]).expect(0);
    cluster.cli(&["put", "total", "8", "--guard", &format!("{key}:{token}")]).expect(1);
    cluster.cli(&["lock", "job", "--", "/no/such/program"]).expect(2);
    cluster.cli(&["lock", "--permits", "0", "job"]).expect(2);
    cluster.cli(&["lock", "--permits", "10000000", "job", "--", "true"]).expect(2);
    cluster.cli(&["lock", "--ttl", "0s", "job", "--", "true"]).expect(2);
    cluster.cli(&["lock"]).expect(2);
    // This lock has the same name as a subcommand. After an option, `inspect` is parsed as a lock name.
    cluster.cli(&["lock", "--ttl", "1h", "inspect", "--", "true"]).expect(0);
    cluster.cli(&["lock", "inspect", "job"]).expect(1);
}

/// Under some container runtimes, a process's group and session have no id inside the container's PID
/// namespace.
#[test_tag::tag(slow)]
#[tokio::test]
async fn lock_works_without_a_process_group_id_or_session_id() {
    let isolated = ["--map-root-user", "--pid", "--fork", "--mount-proc"];
    needs::require!(probed("unshare, and a PID namespace", &format!("unshare {} true", isolated.join(" "))));
    let cluster = Cluster::three().await;
    let mut lock = Command::new("unshare");
    lock.args(isolated).arg(crate::support::cli::binary());
    lock.args(["--endpoints", &cluster.endpoints().join(",")])
        .args(["lock", "job", "--", "sh", "-c", "exit 7"]);
    finish(lock).expect(7);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn waiters_are_listed_and_served_in_order_or_time_out() {
    let cluster = Cluster::three().await;
    let mut holder = start(quorate(&cluster, &["lock", "seat", "--value", "first", "-o", "json"]));
    let (held, _out) = line(&mut holder);
    let held: Value = serde_json::from_str(&held).expect("JSON");
    cluster.cli(&["lock", "seat", "--wait", "0s", "--", "true"]).expect(1);
    let late = cluster.cli(&["lock", "seat", "--wait", "2s", "--", "true"]).expect(1);
    assert!(
        late.stderr.contains("waiting for the lock, 1 ahead") && late.stderr.contains("timed out waiting"),
        "{late:?}"
    );
    let mut waiter = start(quorate(&cluster, &["lock", "seat", "--shared", "--value", "second"]));
    let entries = eventually("two clients are in the queue", SOON, async || {
        let state = cluster.cli(&["lock", "inspect", "seat", "-o", "json"]).json();
        let entries = state["entries"].as_array().cloned().unwrap_or_default();
        if entries.len() == 2 { Ok(entries) } else { Err(state.to_string()) }
    })
    .await;
    assert_eq!(entries[0]["fencing_token"], held["fencing_token"]);
    assert_eq!((&entries[0]["holds"], &entries[1]["holds"]), (&Value::Bool(true), &Value::Bool(false)));
    assert_eq!((&entries[1]["mode"], &entries[1]["value"]), (&"shared".into(), &"second".into()));
    let table = cluster.cli(&["lock", "inspect", "seat", "-o", "table"]).expect(0).stdout;
    assert!(table.contains("holds") && table.contains("waits"), "{table}");

    signal(holder.0.id(), Signal::TERM);
    assert_eq!(holder.exit_code(), Some(0));
    let (second, _out) = line(&mut waiter);
    let (key, token) = second.split_once('\t').expect("two fields");
    assert!(key.ends_with('s') && token.parse::<u64>().ok() > held["fencing_token"].as_u64(), "{second}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_interrupted_wait_is_not_reported_as_a_timeout() {
    let cluster = Cluster::three().await;
    let mut holder = start(quorate(&cluster, &["lock", "job", "--ttl", "60s"]));
    let _held = line(&mut holder);
    let waiter = quorate(&cluster, &["lock", "job", "--ttl", "60s"]).stderr(Stdio::piped()).spawn();
    let mut waiter = Started(waiter.expect("the program starts"));
    let mut notes = BufReader::new(waiter.0.stderr.take().expect("piped")).lines().map_while(Result::ok);
    assert!(notes.any(|note| note.contains("1 ahead")));
    signal(waiter.0.id(), Signal::TERM);
    assert!(notes.any(|note| note.contains("interrupted by SIGTERM")));
    assert_eq!(waiter.exit_code(), Some(1));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_signal_terminates_the_command_and_all_its_descendants() {
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    let output = dir.path().join("output");
    let script = format!(
        "trap 'echo asked >> {0}; exit 5' TERM; sh -c 'sleep 600' & echo $! > {0}; wait",
        output.display()
    );
    let mut holder = start(quorate(&cluster, &["lock", "sig", "--", "sh", "-c", &script]));
    let grandchild: u32 = written_line(&output).await.trim().parse().expect("a process id");
    signal(holder.0.id(), Signal::INT);
    assert_eq!(holder.exit_code(), Some(5));
    assert!(fs::read_to_string(&output).expect("text").ends_with("asked\n"));
    eventually("no process is left", SOON, async || match is_running(grandchild) {
        false => Ok(()),
        true => Err("it is running".to_owned()),
    })
    .await;
    cluster.cli(&["lock", "inspect", "sig"]).expect(1);
}

/// Starts `quorate lock` with a long-running command. Returns the `quorate lock` process and the PID of a
/// child of that command.
async fn lock_with_descendant(cluster: &Cluster, arguments: &[&str], dir: &Path) -> (Started, u32) {
    let output = dir.join(arguments.concat());
    let script = format!("sleep 600 & echo $! > {}; wait", output.display());
    let command = [&["lock"], arguments, &["--", "sh", "-c", &script]].concat();
    let holder = start(quorate(cluster, &command));
    let descendant = written_line(&output).await.trim().parse().expect("a process id");
    (holder, descendant)
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn every_catchable_signal_terminates_the_command() {
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    for sent in [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::ALARM, Signal::IO] {
        let name = format!("signal-{}", sent.as_raw());
        let (mut holder, descendant) = lock_with_descendant(&cluster, &[&name], dir.path()).await;
        signal(holder.0.id(), sent);
        assert_eq!(holder.exit_code(), Some(143), "{name}");
        assert!(!is_running(descendant), "{name}");
        cluster.cli(&["lock", "inspect", &name]).expect(1);
    }
}

/// The lock is free once its lease expires. By then, all of the former holder's processes must be gone.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_does_not_outlive_a_holder_that_is_killed_or_stopped() {
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    for sent in [Signal::KILL, Signal::STOP] {
        let name = format!("signal-{}", sent.as_raw());
        let (holder, descendant) = lock_with_descendant(&cluster, &["--ttl", "2s", &name], dir.path()).await;
        signal(holder.0.id(), sent);
        assert_gone_before_next_holder(&cluster, &name, descendant);
    }
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn descendants_in_other_groups_do_not_outlive_a_holder_that_is_killed_or_stopped() {
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    for sent in [Signal::KILL, Signal::STOP] {
        let name = format!("signal-{}", sent.as_raw());
        let output = dir.path().join(&name);
        let run = format!("timeout 600 sh -c 'echo $$ > {}; sleep 600'; true", output.display());
        let holder = start(quorate(&cluster, &["lock", "--ttl", "2s", &name, "--", "sh", "-c", &run]));
        let descendant = written_line(&output).await.trim().parse().expect("a process id");
        signal(holder.0.id(), sent);
        assert_gone_before_next_holder(&cluster, &name, descendant);
    }
}

pub(super) fn assert_gone_before_next_holder(cluster: &Cluster, lock: &str, pid: u32) {
    let probe = format!("grep -s 'State:.[^Z]' /proc/{pid}/status || echo gone");
    let next = cluster.cli(&["lock", lock, "--", "sh", "-c", &probe]).expect(0);
    assert_eq!(next.stdout.trim(), "gone", "process {pid} is running alongside the next holder");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn descendants_of_a_command_do_not_outlive_the_lock() {
    let cluster = Cluster::three().await;
    let done = cluster
        .cli(&["lock", "left", "--grace", "0s", "--", "sh", "-c", "sleep 600 >/dev/null 2>&1 & echo $!"])
        .expect(0);
    assert!(!is_running(done.stdout.trim().parse().expect("a process id")));
}

/// `timeout` and shells with job control move processes into their own process groups.
#[test_tag::tag(slow)]
#[tokio::test]
async fn descendants_in_other_groups_do_not_outlive_the_lock() {
    needs::require!(tool("bash"));
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    for (name, run) in [
        ("timeout", "exec timeout 600 sh -c 'echo $$ > FILE; sleep 600'"),
        ("nested", "timeout 600 sh -c 'echo $$ > FILE; sleep 600'"),
        ("jobs", "set -m; sleep 600 & echo $! > FILE; wait"),
    ] {
        let output = dir.path().join(name);
        let run = run.replace("FILE", &output.to_string_lossy());
        let mut holder = start(quorate(&cluster, &["lock", name, "--", "bash", "-c", &run]));
        let descendant: u32 = written_line(&output).await.trim().parse().expect("a process id");
        signal(holder.0.id(), Signal::TERM);
        holder.exit_code();
        assert!(!is_running(descendant), "{name}");
        cluster.cli(&["lock", "inspect", name]).expect(1);
    }
}

/// The kernel truncates a process name to 15 bytes, even in the middle of a character.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_descendant_whose_name_is_not_utf8_does_not_outlive_the_lock() {
    needs::require!(tool("bash"));
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    let program = dir.path().join("é".repeat(8));
    std::os::unix::fs::symlink("/bin/sh", &program).expect("a link");
    let script = r#"set -m; "$0" -c 'echo $$ > "$0.pid"; sleep 600; true' >/dev/null 2>&1 &
        until [ -s "$0.pid" ]; do sleep 0.05; done; cat "$0.pid""#;
    let done = cluster.cli(&[
        "lock",
        "name",
        "--grace",
        "0s",
        "--",
        "bash",
        "-c",
        script,
        &program.to_string_lossy(),
    ]);
    assert!(!is_running(done.expect(0).stdout.trim().parse().expect("a process id")));
}

/// In `quorate lock … > >(gzip)`, the shell makes `gzip` a child of `quorate`, which must not kill it.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_child_that_the_command_did_not_start_outlives_the_lock() {
    needs::require!(tool("bash"));
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    let output = dir.path().join("output");
    let lock = quorate(&cluster, &["lock", "piped", "--", "echo", "done"]);
    let mut shell = Command::new("bash");
    shell.arg("-c").arg("exec \"$@\" > >(tac > \"$0\")").arg(&output);
    assert!(shell.arg(lock.get_program()).args(lock.get_args()).status().expect("bash runs").success());
    assert_eq!(written_line(&output).await, "done\n");
}

/// Regression: `lock` exited with code 0 when it failed to print a status message.
#[test_tag::tag(slow)]
#[tokio::test]
async fn a_closed_stderr_does_not_change_the_exit_code() {
    let cluster = Cluster::three().await;
    let mut holder = start(quorate(&cluster, &["lock", "mute"]));
    let (_, _out) = line(&mut holder);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut late = quorate(&cluster, &["lock", "mute", "--wait", "1s", "--", "true"]);
    assert_eq!(late.stderr(writer).status().expect("the program starts").code(), Some(1));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_with_a_long_lease_may_clean_up_after_a_signal() {
    let cluster = Cluster::three().await;
    let dir = tempfile::tempdir().expect("a directory");
    let output = dir.path().join("output");
    let script =
        format!("trap 'sleep 1; exit 5' TERM; echo > {}; while :; do sleep 0.05; done", output.display());
    let arguments = ["lock", "--ttl", "3m", "long", "--", "sh", "-c", &script];
    let mut holder = start(quorate(&cluster, &arguments));
    written_line(&output).await;
    signal(holder.0.id(), Signal::INT);
    assert_eq!(holder.exit_code(), Some(5), "no time was left to clean up");
}

/// Whether a process exists and is not a zombie.
pub(super) fn is_running(pid: u32) -> bool {
    let state = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = String::from_utf8_lossy(&state);
    state.rsplit(") ").next().is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_ignores_signals_is_killed_before_its_lock_expires() {
    let cluster = one_member().await;
    let script = "trap '' TERM; echo $$; exec sleep 600";
    let (lock, network) =
        quorate_by_proxy(&cluster, &["lock", "stubborn", "--ttl", "4s", "--", "sh", "-c", script]).await;
    let mut holder = start(lock);
    let job = line(&mut holder).0.parse().expect("a process id");
    network.inject([(CLIENTS, 1)], LinkFault::Cut);
    assert_gone_before_next_holder(&cluster, "stubborn", job);
    network.heal();
    assert_eq!(holder.exit_code(), Some(3));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_signal_just_after_the_end_of_the_command_leaves_no_lock() {
    let cluster = one_member().await;
    let arguments = ["lock", "job", "--ttl", "1h", "--", "sh", "-c", "echo $$; read line"];
    let (mut lock, network) = quorate_by_proxy(&cluster, &arguments).await;
    lock.stdin(Stdio::piped());
    let mut holder = start(lock);
    let (job, _output) = line(&mut holder);

    // The delay keeps the release on its way while the signal arrives.
    network.inject([(CLIENTS, 1)], LinkFault::Delay(Duration::from_millis(400)));
    drop(holder.0.stdin.take());
    while is_running(job.parse().expect("a process id")) {
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_millis(200)).await;
    signal(holder.0.id(), Signal::TERM);

    holder.exit_code();
    drop(network);
    cluster.cli(&["lock", "inspect", "job"]).expect(1);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn elected_leaders_are_printed_by_observe() {
    let cluster = Cluster::three().await;
    let mut observer = start(quorate(&cluster, &["observe", "boss", "-o", "json"]));
    let (vacant, mut lines) = line(&mut observer);
    let vacant: Value = serde_json::from_str(&vacant).expect("JSON");
    assert_eq!(vacant["leader"], Value::Null);
    cluster.cli(&["elect", "boss", "alice", "--", "true"]).expect(0);
    let mut leader = start(quorate(&cluster, &["elect", "boss", "bob", "--ttl", "1h"]));
    let (held, _out) = line(&mut leader);
    let client = connect(&cluster);
    assert!(client.try_lock(LockOptions::new("boss")).await.expect("an answer").is_none());
    signal(leader.0.id(), Signal::TERM);
    leader.exit_code();
    let mut next = || {
        let mut text = String::new();
        lines.read_line(&mut text).expect("a line");
        let change: Value = serde_json::from_str(&text).expect("JSON");
        (change["leader"]["value"].clone(), change["leader"]["create_revision"].clone())
    };
    let changes = [next(), next(), next(), next()];
    assert_eq!(
        changes.clone().map(|(value, _)| value),
        ["alice".into(), Value::Null, "bob".into(), Value::Null]
    );
    assert_eq!(changes[2].1.to_string(), held.split_once('\t').expect("two fields").1);
    signal(observer.0.id(), Signal::TERM);
    assert_eq!(observer.exit_code(), Some(0));
}
