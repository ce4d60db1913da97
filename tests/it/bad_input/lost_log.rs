//! A member whose log has lost synced entries must not start. Its vote could help elect a leader
//! that lacks acknowledged writes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::support::{
    cli,
    cluster::{Cluster, Spec},
};

/// Enough values to fill several segments of the write-ahead log.
const VALUES: usize = 90;

/// Returns a cluster whose only member has been killed, and a copy of its log taken halfway through
/// the writes.
async fn killed_member(log_store: &'static str) -> (Cluster, tempfile::TempDir) {
    let mut cluster = Cluster::start(Spec { members: 1, log_store, ..Spec::default() }).await;
    let earlier = tempfile::tempdir().expect("a temporary directory");
    let value = "v".repeat(100 << 10);
    for n in 0..VALUES {
        if n == VALUES / 2 {
            cluster.kill(1);
            copy(&cluster.data_dir(1).join("log"), &earlier.path().join("log"));
            cluster.launch(1, &[]);
            cluster.wait_ready(1).await;
        }
        cluster.node(1).put(&format!("k{n}"), &value).await.expect("a write");
    }
    cluster.kill(1);
    (cluster, earlier)
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}

/// Damages a copy of the member's data directory, and checks that the member does not start on it.
fn refuses(cluster: &Cluster, what: &str, damage: impl FnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    copy(&cluster.data_dir(1), &data);
    damage(&data.join("log"));
    let refused = cli::finish(cluster.serve_command_on(&data, 1, &[]));
    assert_eq!(refused.code, Some(3), "{what}: {refused:?}");
    let reasons = ["has lost entries that this member had acknowledged", "it has lost its data"];
    assert!(reasons.iter().any(|reason| refused.stderr.contains(reason)), "{what}: {refused:?}");
    assert!(refused.stderr.contains("docs/runbook.md"), "{what}: {refused:?}");
}

/// Returns the non-empty segment files, oldest first.
fn segments(log: &Path) -> Vec<PathBuf> {
    let files =
        fs::read_dir(log.join("wal")).expect("a directory").map(|entry| entry.expect("a file").path());
    let mut files: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|found| found == "log")).collect();
    files.retain(|path| fs::read(path).expect("a segment").iter().any(|byte| *byte != 0));
    files.sort();
    files
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wal_that_lost_entries_is_refused() {
    let (mut cluster, earlier) = killed_member("wal").await;
    let count = segments(&cluster.data_dir(1).join("log")).len();
    assert!(count >= 3, "{count} segments");
    for nth in 0..count {
        refuses(&cluster, &format!("without segment {nth} of {count}"), |log| {
            fs::remove_file(&segments(log)[nth]).expect("a segment");
        });
    }
    refuses(&cluster, "with zeros at the end of the newest segment", |log| {
        let newest = segments(log).pop().expect("a segment");
        let mut bytes = fs::read(&newest).expect("a segment");
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("a non-zero byte") / 512 * 512;
        bytes[end - 512..].fill(0);
        fs::write(newest, bytes).expect("a segment");
    });
    refuses(&cluster, "without a log", |log| fs::remove_dir_all(log).expect("a directory"));
    refuses(&cluster, "with an old log and the current watermark", |log| {
        fs::remove_dir_all(log).expect("a directory");
        copy(&earlier.path().join("log"), log);
        fs::copy(cluster.data_dir(1).join("log/wal/SYNCED"), log.join("wal/SYNCED")).expect("a file");
    });
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_sled_log_that_lost_entries_is_refused() {
    let (mut cluster, earlier) = killed_member("sled").await;
    let size = fs::metadata(cluster.data_dir(1).join("log/sled/db")).expect("a database").len();
    refuses(&cluster, "truncated", |log| {
        let db = fs::File::options().write(true).open(log.join("sled/db")).expect("a database");
        db.set_len(size / 2).expect("a shorter file");
    });
    refuses(&cluster, "without a log", |log| fs::remove_dir_all(log).expect("a directory"));
    refuses(&cluster, "with an old log and the current watermark", |log| {
        fs::remove_dir_all(log).expect("a directory");
        copy(&earlier.path().join("log"), log);
        fs::copy(cluster.data_dir(1).join("log/sled/SYNCED"), log.join("sled/SYNCED")).expect("a file");
    });
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
}
