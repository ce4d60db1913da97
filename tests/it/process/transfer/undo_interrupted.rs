//! `undo` and `load` when a signal, another client or a fault meets them halfway.

use std::fs;

use futures::StreamExt;
use quorate::{KeyRange, WatchUpdate};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::{keys, load, member, numbered, write};
use crate::process::monitoring::page::Page;
use crate::support::{
    SOON,
    cli::{self, Running, Watchdog},
    cluster::{Cluster, signal},
    eventually,
    load::connect,
};

/// A command with JSON output that runs in the background.
struct Halfway {
    process: Running,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Halfway {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Halfway {
        let [stdout, stderr] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let mut command = cli::command();
        command.args(arguments).args(["-o", "json", "--endpoints", cluster.client_addr(1)]);
        command.stdout(stdout.reopen().unwrap()).stderr(stderr.reopen().unwrap());
        Halfway { process: Running(command.spawn().unwrap()), stdout, stderr }
    }

    /// Starts a command, and stops its process once it has made its first write.
    async fn begin(cluster: &Cluster, arguments: &[&str]) -> Halfway {
        let mut updates = connect(cluster).watch(KeyRange::prefix("app/")).await.unwrap();
        let command = Halfway::start(cluster, arguments);

        while !matches!(updates.next().await.unwrap().unwrap(), WatchUpdate::Events { .. }) {}
        command.signal(Signal::STOP);
        command
    }

    fn signal(&self, which: Signal) {
        signal(self.process.0.id(), which);
    }

    async fn says(&self, text: &str) {
        let has_said = async || {
            let said = fs::read_to_string(&self.stderr).unwrap();
            said.contains(text).then_some(()).ok_or(said)
        };
        eventually(text, SOON, has_said).await;
    }

    /// Returns the exit code and the last line of the output.
    fn finish(&mut self) -> (Option<i32>, Value) {
        let _watchdog = Watchdog::over(self.process.0.id());
        let code = self.process.0.wait().unwrap().code();
        let stdout = fs::read_to_string(&self.stdout).unwrap();
        (code, serde_json::from_str(stdout.lines().last().unwrap_or("null")).unwrap())
    }
}

/// Reverts the revisions that a command has reported, and returns the summary.
fn revert(cluster: &Cluster, summary: &Value) -> Value {
    let revisions = summary["revisions"].as_str().unwrap();
    cluster.cli(&["undo", revisions, "app/", "--prefix", "-o", "json"]).expect(0).json()
}

#[test_tag::tag(long)]
#[tokio::test]
async fn an_interrupted_load_or_undo_prints_exactly_its_own_revisions() {
    let cluster = member(&["--txn-ops-max", "4"]).await;
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, numbered("app/", 600, "1")).unwrap();
    load(&cluster, &numbered("app/", 600, "0"), &[]).expect(0);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);

    let load = ["load", file.path().to_str().unwrap()];
    for (arguments, count) in [(&["undo", &deletion, "app/", "--prefix"][..], "restored"), (&load, "written")]
    {
        let mut command = Halfway::begin(&cluster, arguments).await;
        write(&cluster, &["put", "app/service", "1"]);
        command.signal(Signal::INT);
        command.signal(Signal::CONT);

        let (code, summary) = command.finish();
        assert_eq!((code, &summary["maybe_more"]), (Some(130), &Value::Bool(false)), "{summary}");
        assert_eq!(revert(&cluster, &summary)["deleted"], summary[count]);
        assert_eq!(keys(&cluster, &[]), "app/service\t1\n");
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn an_undo_outlasts_an_outage_and_a_compaction() {
    let mut cluster = member(&["--txn-ops-max", "4"]).await;
    load(&cluster, &numbered("app/", 400, "1"), &[]).expect(0);
    let before = keys(&cluster, &[]);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);

    let mut undo =
        Halfway::begin(&cluster, &["undo", &deletion, "app/", "--prefix", "--timeout", "2s"]).await;
    write(&cluster, &["put", "other", "1"]);
    cluster.cli(&["compact", &write(&cluster, &["put", "other", "2"])]).expect(0);
    cluster.kill(1);
    undo.signal(Signal::CONT);
    undo.says("waiting for the cluster").await;
    cluster.launch(1, &[]);

    let (code, summary) = undo.finish();
    assert_eq!((code, &summary["restored"]), (Some(0), &Value::from(400)), "{summary}");
    assert_eq!(keys(&cluster, &[]), before);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn an_undo_waits_for_room_in_the_index_until_it_is_interrupted() {
    let cluster = member(&["--index-bytes-max", "256KiB", "--history-kept", "0s"]).await;
    load(&cluster, &numbered("app/", 1000, "1"), &[]).expect(0);
    let before = keys(&cluster, &[]);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    load(&cluster, &numbered("filler/", 10_000, ""), &[]).expect(2);
    let undo = ["undo", &deletion, "app/", "--prefix"];

    let mut interrupted = Halfway::start(&cluster, &undo);
    interrupted.says("waiting for room in the index").await;
    interrupted.signal(Signal::INT);
    assert_eq!(interrupted.finish().0, Some(130));
    interrupted.says("nothing was undone").await;

    let mut patient = Halfway::start(&cluster, &undo);
    patient.says("waiting for room in the index").await;
    cluster.cli(&["compact", &write(&cluster, &["del", "filler/", "--prefix"])]).expect(0);
    assert_eq!(patient.finish().0, Some(0));
    assert_eq!(keys(&cluster, &[]), before);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_killed_undo_can_be_repeated() {
    let cluster = member(&["--txn-ops-max", "4"]).await;
    load(&cluster, &numbered("app/", 200, "1"), &[]).expect(0);
    let before = keys(&cluster, &[]);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);

    drop(Halfway::begin(&cluster, &["undo", &deletion, "app/", "--prefix"]).await);
    cluster.cli(&["undo", &deletion, "app/", "--prefix"]).expect(0);
    assert_eq!(keys(&cluster, &[]), before);
}

#[test_tag::tag(long)]
#[tokio::test]
async fn an_undo_that_another_has_overtaken_does_not_read_each_key() {
    let cluster = member(&["--txn-ops-max", "8"]).await;
    load(&cluster, &numbered("app/", 400, "1"), &[]).expect(0);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    let undo = ["undo", &deletion, "app/", "--prefix"];
    let gets =
        async || Page::scrape(cluster.client_addr(1)).await.sum("grpc_server_handled_total", &[r#""Range""#]);

    let mut overtaken = Halfway::begin(&cluster, &undo).await;
    cluster.cli(&undo).expect(0);
    let before = gets().await;
    overtaken.signal(Signal::CONT);

    assert_eq!(overtaken.finish().0, Some(0));
    assert_eq!(gets().await, before);
}

/// No condition of a transaction can tell such a key from one that has been missing all along.
#[test_tag::tag(long)]
#[tokio::test]
async fn a_key_that_is_created_and_deleted_during_an_undo_stays_deleted() {
    let cluster = member(&["--txn-ops-max", "4"]).await;
    load(&cluster, &numbered("app/", 200, "old"), &[]).expect(0);
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);

    let mut undo = Halfway::begin(&cluster, &["undo", &deletion, "app/", "--prefix"]).await;
    load(&cluster, &numbered("app/", 200, "new"), &[]).expect(0);
    write(&cluster, &["del", "app/", "--prefix"]);
    undo.signal(Signal::CONT);

    // It may have finished before it was stopped.
    assert!(matches!(undo.finish().0, Some(0 | 1)));
    assert_eq!(keys(&cluster, &[]), "");
}
