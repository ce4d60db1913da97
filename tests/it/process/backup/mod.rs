//! Tests backing up running clusters and restoring the backups into new ones.

mod destinations;

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{Stream, StreamExt, TryStreamExt};
use quorate::LeaseApi;
use quorate_types::{CallOptions, Consistency, Error, KeyRange, Scan};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{
    SOON,
    cli::{self, Done},
    cluster::{Cluster, Spec},
    eventually, http,
    load::{Acknowledged, Load, Workload, connect},
};

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

fn backup_file() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("cluster.backup");
    (dir, file)
}

fn inspect(file: &Path) -> Done {
    cli::run(&["backup", "inspect", text(file), "-o", "json"])
}

/// Checks that member `id` refuses to start because it has lost its original data.
fn refuses_to_start(cluster: &Cluster, id: u64) {
    let refused = cli::finish(cluster.serve_command(id, &[]));
    assert!(refused.code != Some(0) && refused.stderr.contains("must not come back"), "{refused:?}");
}

/// Checks that the restored cluster's state matches `hash` and that new writes get higher revisions.
async fn assert_restored(cluster: &Cluster, hash: &str, saved: &Value) {
    for id in cluster.ids() {
        assert_eq!(cluster.node(id).hash(0).await.expect("a hash"), hash, "member {id}");
    }
    let revision = saved["revision"].as_u64().expect("a revision");
    let written = cluster.node(2).put("after", "restore").await.expect("a write");
    assert!(written > revision + 1_000_000_000, "{written} after {revision}");
    let old = cluster.cli(&["get", "leased", "--revision", &revision.to_string(), "-o", "json"]).expect(3);
    assert_eq!(old.json()["error"]["reason"], "compacted");
    let lease = cluster.cli(&["lease", "ttl", "77", "--keys"]).expect(0);
    assert!(lease.stdout.contains("leased"), "{lease:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_taken_during_writes_bootstraps_a_new_cluster() {
    let (_dir, file) = backup_file();
    let mut old = Cluster::three().await;
    old.cli(&["lease", "grant", "--id", "77", "--ttl", "1h"]).expect(0);
    old.cli(&["put", "leased", "x", "--lease", "77"]).expect(0);
    let acknowledged = Acknowledged::default();
    let load = Load::start(&old, Workload::small("load/"), acknowledged.clone());
    acknowledged.grows_by(300, SOON).await;
    let saved = old.cli(&["backup", "save", text(&file), "-o", "json"]).expect(0).json();
    acknowledged.grows_by(30, SOON).await;
    load.finish().await;
    assert_eq!(inspect(&file).expect(0).json(), saved);
    assert!(saved["keys"].as_u64() > Some(300) && saved["leases"].as_u64() >= Some(1), "{saved}");
    let hash = old.node(1).hash(saved["revision"].as_u64().expect("a revision")).await.expect("a hash");

    let mut new = Cluster::prepare(Spec::default()).await;
    let wrong = new.restore(2, &file).expect(2);
    assert!(wrong.stderr.contains("member 1 founds the cluster"), "{wrong:?}");
    let restored = new.restore(1, &file).expect(0).json();
    assert!(restored["cluster_id"] != saved["cluster_id"] && restored["keys"] == saved["keys"]);
    new.launch_all(&[]);
    new.wait_all_ready().await;
    assert_restored(&new, &hash, &saved).await;

    for id in new.ids() {
        new.kill(id);
    }
    new.launch_all(&[]);
    new.wait_all_ready().await;
    new.kill(1);
    fs::remove_dir_all(new.data_dir(1)).expect("the data directory");
    new.restore(1, &file).expect(0);
    refuses_to_start(&new, 1);

    old.kill(1);
    old.kill(2);
    let alone = ["backup", "save", text(&file), "--consistency", "eventual", "-o", "json"];
    let rescued = old.cli_at(3, &alone).expect(0).json();
    assert!(rescued["revision"].as_u64() > saved["revision"].as_u64(), "{rescued} after {saved}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_whose_tokens_could_be_repeated_prints_a_safe_bump() {
    let ((_dir, old), (_other_dir, new)) = (backup_file(), backup_file());
    let alone = || Spec { members: 1, ..Spec::default() };
    Cluster::start(alone()).await.cli(&["backup", "save", text(&old)]).expect(0);

    // Returns the cluster, what `restore` has noted, and the revision of a write.
    let restore = async |file, options: &[&str]| {
        let mut cluster = Cluster::prepare(alone()).await;
        let notes = cluster.restore_with(1, file, options).expect(0).stderr;
        cluster.launch_all(&[]);
        let client = quorate::Client::connect(cluster.endpoints()).expect("a client");
        (cluster, notes, client.put("k", "v").timeout(SOON).await.expect("a put").header.revision)
    };
    let (restored, notes, _) = restore(&old, &[]).await;
    assert!(!notes.contains("--bump-revision"), "{notes}");
    restored.cli(&["backup", "save", text(&new)]).expect(0);

    let (_, mut notes, mut previous) = restore(&new, &[]).await;
    for _ in 0..2 {
        let advice = notes.split("--bump-revision ").nth(1).expect("a warning");
        let bump = String::from_iter(advice.chars().take_while(char::is_ascii_digit));

        let (_, next_notes, revision) = restore(&new, &["--bump-revision", &bump]).await;
        assert!(revision > previous + 1_000_000, "{revision} after {previous}: {notes}");
        assert!(!next_notes.contains("repeat this restore"), "{next_notes}");
        (notes, previous) = (next_notes, revision);
    }
    assert!(restore(&new, &["--bump-revision", "1000000"]).await.1.contains("repeat this restore"));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_bump_keeps_revisions_short_and_rising_through_a_restore_and_a_recovery() {
    let put = async |cluster: &Cluster| {
        let client = quorate::Client::connect(cluster.endpoints()).expect("a client");
        client.put("k", "v").timeout(SOON).await.expect("a put").header.revision
    };
    let (_dir, file) = backup_file();
    let old = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let first = put(&old).await;
    old.cli(&["lease", "grant", "--id", "77", "--ttl", "1h"]).expect(0);
    old.cli(&["backup", "save", text(&file)]).expect(0);

    let mut new = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    assert!(cli::run(&["restore", "--help"]).stdout.contains("Make sure that"));
    for wrong in ["0", "-1", "1e9", "18446744073709551615"] {
        let refused = new.restore_with(1, &file, &["--bump-revision", wrong]).expect(2);
        assert!(format!("{refused:?}").contains("a whole number from 1 to"), "{refused:?}");
    }
    new.restore_with(1, &file, &["--bump-revision", "1000"]).expect(0);
    new.launch_all(&[]);
    let second = put(&new).await;
    assert!((1000..1100).contains(&(second - first)), "{second} after {first}");
    new.cli(&["put", "leased", "x", "--lease", "77"]).expect(1);

    new.kill(1);
    let data_dir = new.data_dir(1);
    cli::run(&["recover", "--yes", "--data-dir", text(&data_dir), "--bump-revision", "5000"]).expect(0);
    new.launch_all(&[]);
    let third = put(&new).await;
    assert!((5000..5100).contains(&(third - second)), "{third} after {second}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_or_a_non_empty_directory_is_refused() {
    let (dir, file) = backup_file();
    let old = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    old.cli(&["put", "k", "v"]).expect(0);
    old.cli(&["backup", "save", text(&file)]).expect(0);
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1, "a temporary file remains");

    let new = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let intact = fs::read(&file).expect("the backup");
    let mut changed = intact.clone();
    changed[intact.len() / 2] ^= 1;
    for damaged in [&intact[..intact.len() - 1], &changed, b""] {
        let path = dir.path().join("damaged.backup");
        fs::write(&path, damaged).expect("a file");
        inspect(&path).expect(2);
        new.restore(1, &path).expect(2);
        assert!(!new.data_dir(1).exists(), "a failed restore created the data directory");
    }
    new.restore(1, &file).expect(0);
    let again = new.restore(1, &file).expect(2);
    assert!(again.stderr.contains("is not empty"), "{again:?}");
}

/// Regression: the client sent its timeout to the member, which treated it as a deadline for the whole
/// stream.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_may_take_longer_than_its_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = connect(&cluster);
    for key in 0..8 {
        client.put(key.to_string(), vec![key; 1 << 20]).await.expect("a write");
    }
    let options = || CallOptions { timeout: Some(TIMEOUT), ..CallOptions::default() };
    let (scan, level) =
        (Scan { keys: KeyRange::all(), revision: 0, keys_only: false }, Consistency::default());
    let scanned = client.scan(scan, level, options()).await.expect("a scan");
    let pairs = read_slowly(scanned.chunks, TIMEOUT / 4).await;
    assert_eq!(pairs.iter().flatten().count(), 8);
    let backup = client.backup(level, options()).await.expect("a backup");
    let parts = read_slowly(backup.parts, TIMEOUT / 4).await;
    assert!(parts.iter().map(|part| part.len()).sum::<usize>() > 8 << 20);
}

/// Sets `key` to `value`, then takes backups until one records a timestamp after the write. Returns
/// that timestamp.
async fn write_and_record_time(cluster: &Cluster, file: &Path, value: &str) -> u64 {
    cluster.cli(&["put", "key", value]).expect(0);
    let written = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
    eventually("the time is recorded", SOON, async || {
        cluster.cli(&["backup", "save", text(file)]).expect(0);
        match inspect(file).expect(0).json()["last_time_ms"].as_u64() {
            Some(recorded) if recorded >= written => Ok(recorded),
            other => Err(format!("{other:?} before {written}")),
        }
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_state_can_be_restored_by_revision_and_by_time() {
    let (_dir, file) = backup_file();
    let old = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    old.cli(&["lease", "grant", "--id", "77", "--ttl", "1h"]).expect(0);
    old.cli(&["put", "held", "x", "--lease", "77"]).expect(0);
    let before = write_and_record_time(&old, &file, "good").await;
    old.cli(&["lease", "revoke", "77"]).expect(0);
    let after = write_and_record_time(&old, &file, "bad").await;
    let at =
        |unix_ms| humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string();

    for (option, value) in [("--time", at(before)), ("--revision", "3".to_owned())] {
        let mut new = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
        let restored = new.restore_with(1, &file, &[option, &value]).expect(0);
        assert_eq!(restored.json()["restored_revision"], 3, "{option}");
        assert!(!restored.stderr.contains("leaves out"), "{restored:?}");
        assert!(restored.stderr.contains("1 lease had ended since then"), "{restored:?}");
        new.launch_all(&[]);
        new.wait_all_ready().await;
        assert_eq!(new.cli(&["get", "key"]).expect(0).stdout, "good\n", "{option}");
        assert!(new.cli(&["lease", "ttl", "77", "--keys"]).expect(0).stdout.contains("held"), "{option}");
    }
    let new = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    for (option, value, why) in [
        ("--revision", "99".to_owned(), "covers revisions 1 to "),
        ("--time", at(0), "is too old. The available times are 20"),
        ("--time", at(after + 600_000), "is in the future. The available times are 20"),
    ] {
        let refused = new.restore_with(1, &file, &[option, &value]).expect(2);
        assert!(refused.stderr.contains(why) && !new.data_dir(1).exists(), "{refused:?}");
    }

    let mut without_zone = cli::command();
    without_zone.env("TZ", "JST-9").args(["restore", text(&file), "--data-dir", text(&new.data_dir(1))]);
    without_zone.args(["--time", at(before).trim_end_matches('Z')]);
    assert!(cli::finish(without_zone).expect(2).stderr.contains("has no zone"));

    // The revocation and the last write lie between the two recorded times.
    let between = new.restore_with(1, &file, &["--time", &at(before + 1)]).expect(0);
    assert_eq!([&between.json()["restored_revision"], &between.json()["restored_time_ms"]], [3, before]);
    assert!(between.stderr.contains("this leaves out revision"), "{between:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn undoing_a_delete_or_an_overwrite_brings_back_the_time_to_live() {
    let ((_dir, file), one) = (backup_file(), || Spec { members: 1, ..Spec::default() });
    let old = Cluster::start(one()).await;
    let keys = [("deleted", "30d"), ("overwritten", "90m"), ("refreshed", "365d")];
    for (key, ttl) in keys {
        old.cli(&["put", key, "paid", "--ttl", ttl]).expect(0);
    }
    old.cli(&["lease", "grant", "--id", "77", "--ttl", "1h"]).expect(0);
    let last = old.cli(&["put", "revoked", "x", "--lease", "77", "-o", "json"]).expect(0).json();
    old.cli(&["del", "deleted"]).expect(0);
    old.cli(&["put", "overwritten", "oops"]).expect(0);
    old.cli(&["put", "refreshed", "oops", "--ttl", "1h"]).expect(0);
    old.cli(&["lease", "revoke", "77"]).expect(0);
    eventually("the vacated leases end", SOON, async || {
        let list = old.cli(&["lease", "list", "-o", "json"]).expect(0).json();
        let leases = list["leases"].as_array().expect("a list").iter();
        (leases.filter(|lease| lease["session"] == false).count() == 1).then_some(()).ok_or(list.to_string())
    })
    .await;
    old.cli(&["backup", "save", text(&file)]).expect(0);

    let mut new = Cluster::prepare(one()).await;
    let restored =
        new.restore_with(1, &file, &["--revision", &last["header"]["revision"].to_string()]).expect(0);
    new.launch_all(&[]);
    new.wait_all_ready().await;
    let client = connect(&new);
    for (key, ttl) in keys {
        let lease = client.get(key).await.expect("a read").kv.expect("the key").lease;
        let lease = client.time_to_live(lease, None, CallOptions::default()).await.expect("the lease");
        assert_eq!(Ok(lease.ttl), humantime::parse_duration(ttl), "{key}");
    }
    assert_eq!(restored.json()["keys_with_unknown_ttl"], serde_json::json!(["revoked"]));
    assert!(restored.stderr.contains("expire 60s after the start:\n  revoked"), "{restored:?}");
}

/// Returns the number of periodic backups that each running member has completed.
async fn backups_made(cluster: &Cluster) -> BTreeMap<u64, u64> {
    let mut made = BTreeMap::new();
    for id in cluster.alive() {
        let status = cluster.node(id).status().await.expect("a status");
        made.insert(id, status.backups.expect("results").completed);
    }
    made
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn another_member_takes_over_periodic_backups_when_the_one_making_them_dies() {
    const KEPT: usize = 2;
    let (dir, _) = backup_file();
    let flags = ["--backup-to", text(dir.path()), "--backup-every", "4s", "--backup-keep", "2"];
    let spec = Spec { flags: flags.map(str::to_owned).to_vec(), ..Spec::default() };
    let mut cluster = Cluster::start(spec).await;
    let backups = || {
        let files = fs::read_dir(dir.path()).expect("the directory").flatten().map(|entry| entry.path());
        files.filter(|path| path.extension().is_some_and(|end| end == "backup")).collect::<Vec<_>>()
    };
    let makes = async |cluster: &Cluster, count: u64| {
        eventually("there are new backups", SOON, async || {
            let made = backups_made(cluster).await;
            let maker = made.iter().find(|(_, made)| **made >= count).map(|(id, _)| *id);
            maker.ok_or_else(|| format!("{made:?}"))
        })
        .await
    };
    let maker = makes(&cluster, 3).await;
    let files = backups();
    assert!(files.len() <= KEPT + 1, "old backups were not deleted: {files:?}");
    inspect(files.iter().max().expect("a backup")).expect(0);
    cluster.kill(maker);
    let before = backups_made(&cluster).await.values().max().copied().unwrap_or(0);
    makes(&cluster, before + 2).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_newest_periodic_backup_is_kept_whatever_else_is_in_the_directory() {
    let (dir, _) = backup_file();
    symlink("loop", dir.path().join("loop")).expect("a link");
    let flags = ["--backup-to", text(dir.path()), "--backup-every", "1s", "--backup-keep", "1"];
    let flags = flags.map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let cluster_id = cluster.node(1).status().await.expect("a status").header.expect("a header").cluster_id;
    let future = format!("quorate-{cluster_id:016x}-2999-01-01T000000Z-1.backup");
    fs::write(dir.path().join(&future), "").expect("a file");
    let newest = format!("-{}.backup", cluster.node(1).put("k", "v").await.expect("a write"));
    let mode = eventually("the newest backup replaces the one from the future", SOON, async || {
        let files: Vec<_> = fs::read_dir(&dir).expect("the directory").flatten().collect();
        let named = |end: &str| files.iter().find(|file| text(&file.path()).ends_with(end));
        let kept = named(&newest).filter(|_| named(&future).is_none()).and_then(|file| file.metadata().ok());
        kept.map(|file| file.permissions().mode()).ok_or_else(|| format!("{files:?}"))
    })
    .await;
    assert_eq!(mode & 0o777, 0o600);
    assert!(dir.path().join("loop").is_symlink());
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_periodic_backup_that_fails_is_reported_and_does_no_harm() {
    let flags = ["--backup-to", "/dev/null/backups", "--backup-every", "2s"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    eventually("the status shows the failure", SOON, async || {
        let status = cluster.cli(&["status"]).expect(0).stdout;
        let is_shown = status.contains("the last backup of member 1 failed: cannot list /dev/null/backups");
        if is_shown { Ok(()) } else { Err(status) }
    })
    .await;
    let metrics = http::request(cluster.client_addr(1), "GET", "/metrics").await.expect("the metrics").1;
    let failed = metrics.lines().find_map(|line| line.strip_prefix("quorate_backups_failed_total "));
    assert!(failed.is_some_and(|failed| failed != "0.0"), "{metrics}");
    cluster.cli(&["put", "k", "v"]).expect(0);
}

#[test_tag::tag(slow)]
#[test]
fn an_unsupported_backup_location_is_refused() {
    let unknown = cli::run(&["backup", "inspect", "ftp://host/x"]).expect(2);
    assert!(unknown.stderr.contains("expected a path, or a URL that begins with file:///"), "{unknown:?}");
    if !cfg!(feature = "cloud") {
        let cloud = cli::run(&["serve", "--backup-to", "s3://bucket/x"]).expect(2);
        assert!(cloud.stderr.contains("`--features cloud`"), "{cloud:?}");
    }
}

async fn read_slowly<T>(stream: impl Stream<Item = Result<T, Error>> + Unpin, pause: Duration) -> Vec<T> {
    let slow = stream.then(async |item| {
        tokio::time::sleep(pause).await;
        item
    });
    slow.try_collect().await.expect("a complete stream")
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_restored_with_a_different_member_list_does_not_start() {
    let (_dir, file) = backup_file();
    let old = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    old.cli(&["backup", "save", text(&file)]).expect(0);
    let new = Cluster::prepare(Spec::default()).await;
    let (data_dir, own) = (new.data_dir(1), format!("1={},{}", new.peer_addr(1), new.client_addr(1)));
    cli::run(&["restore", text(&file), "--id", "1", "--data-dir", text(&data_dir), "--member", &own])
        .expect(0);
    let refused = cli::finish(new.serve_command(1, &[]));
    assert!(refused.code != Some(0) && refused.stderr.contains("restored for the members"), "{refused:?}");
}

#[test_tag::tag(slow)]
#[test]
fn the_name_of_a_file_does_not_change_the_kind_of_its_error() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("no such user"), "not a backup").expect("a file");

    for arguments in [
        &["backup", "inspect", "no such user"][..],
        &["restore", "no such user", "--data-dir", "data"],
        &["recover", "--yes", "--data-dir", "permission denied: data"],
    ] {
        let mut command = cli::command();
        command.current_dir(dir.path()).args(arguments).args(["-o", "json"]);
        assert_eq!(cli::finish(command).expect(2).json()["error"]["reason"], "invalid");
    }
}
