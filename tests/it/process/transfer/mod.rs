//! `export` and `load` against a member, and the commands that read the history. The formats have their tests in
//! `quorate-commands`.

mod costs;
mod del_locks;
mod history;
mod undo;
mod undo_interrupted;
mod undo_leases;
mod undo_model;

use std::{fs, process::Command};

use quorate::bytes;
use serde_json::json;

use crate::support::{
    NEVER,
    cli::{self, Done},
    cluster::{Cluster, Spec},
    load::connect,
};

async fn member(flags: &[&str]) -> Cluster {
    let flags = flags.iter().map(ToString::to_string).collect();
    Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await
}

fn load(cluster: &Cluster, text: &str, options: &[&str]) -> Done {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    cluster.cli(&[&["load", file.path().to_str().unwrap()], options].concat())
}

fn lines(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(key, value)| format!("{}\n", json!({ "key": key, "value": value }))).collect()
}

/// Adds root, and the user `ann` with these rights on prefixes. Returns the file with the password of both.
fn enable_users(cluster: &Cluster, rights: &[(&str, &str)]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "secret").unwrap();
    let password = file.path().to_str().unwrap();

    cluster.cli(&["user", "add", "root", "--new-password-file", password]).expect(0);
    cluster.cli(&["role", "add", "app"]).expect(0);
    for (right, prefix) in rights {
        cluster.cli(&["role", "grant", "app", right, prefix, "--prefix"]).expect(0);
    }
    cluster.cli(&["user", "add", "ann", "--role", "app", "--new-password-file", password]).expect(0);
    cluster.cli(&["auth", "enable"]).expect(0);
    file
}

/// Runs a command that writes, and returns its revision.
fn write(cluster: &Cluster, arguments: &[&str]) -> String {
    cluster.cli(&[arguments, &["-o", "json"]].concat()).expect(0).json()["header"]["revision"].to_string()
}

/// Returns the keys below `app/`, as `scan` prints them.
fn keys(cluster: &Cluster, options: &[&str]) -> String {
    cluster.cli(&[&["scan", "app/"], options].concat()).stdout
}

/// Runs the last `undo` command that a message offers, as a user would by pasting it into a shell.
fn run_offered(message: &str) -> Done {
    let offered = message.split('`').rfind(|text| text.starts_with("quorate undo ")).expect(message);
    let mut shell = cli::isolated(Command::new("bash"));
    shell.args(["-c", &offered.replacen("quorate", "\"$0\"", 1)]).arg(cli::binary());
    cli::finish(shell)
}

/// Returns the pairs of `count` numbered keys, for `load`.
fn numbered(prefix: &str, count: usize, value: &str) -> String {
    (0..count).map(|number| lines(&[(&format!("{prefix}{number:05}"), value)])).collect()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn an_export_loads_only_if_it_is_complete() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    client.put("app/text", "a \"b\"\r\n").await.unwrap();
    client.put(bytes(b"app/\xff"), bytes(b"\0\xfe")).await.unwrap();
    let _lock = client.lock("app/job").ttl(NEVER).await.unwrap();
    let export = cluster.cli(&["export", "app/"]).expect(0).stdout;
    cluster.cli(&["del", "app/", "--prefix", "--force"]).expect(0);
    let cut = export.trim_end().rsplit_once('\n').unwrap().0;
    assert!(load(&cluster, cut, &[]).expect(2).stderr.contains("cut off"));
    assert_eq!(cluster.cli(&["get", "app/", "--prefix", "--missing-ok"]).expect(0).stdout, "");
    let from_windows = format!("\u{feff}{}", export.replace('\n', "\r\n"));
    assert_eq!(load(&cluster, &from_windows, &[]).expect(0).stdout, "2 loaded\n");
    assert_eq!(cluster.cli(&["export", "app/"]).expect(0).stdout, export);
    let first =
        cluster.cli(&["watch", "app/text", "--from-revision", "1", "--count", "1", "-o", "json"]).expect(0);
    assert_eq!(first.json()["type"], "put");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn records_of_runs_and_entries_of_locks_are_not_copied() {
    let cluster = member(&[]).await;
    cluster.cli(&["lock", "app/job", "--once-per", "100years", "--", "true"]).expect(0);
    let record = cluster.cli(&["get", "app/job.last-run", "--raw"]).expect(0).stdout;
    let pairs =
        [("app/job.last-run", &*record), ("app/job/001000000000000dx", ""), ("app/sync.last-run", "Monday")];
    for (key, value) in pairs {
        cluster.cli(&["put", key, value]).expect(0);
    }
    let said = "left out 2 of 3 keys (entries of locks: 1, records of --once-per: 1)";
    let export = cluster.cli(&["export", "app/"]).expect(0);
    assert!(export.stderr.contains(said) && !export.stdout.contains("app/job"), "{export:?}");

    cluster.cli(&["del", "app/", "--prefix"]).expect(0);
    assert!(load(&cluster, &lines(&pairs), &[]).expect(0).stderr.contains(said));
    assert_eq!(cluster.cli(&["get", "app/", "--prefix"]).expect(0).stdout, "app/sync.last-run\tMonday\n");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn only_keys_that_differ_are_written() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    // Together, these values do not fit into one response.
    for key in ["a1", "a2", "a3", "a4"] {
        client.put(key, vec![0; 1 << 20]).await.unwrap();
    }
    client.put("expiring", "1").ttl(NEVER).await.unwrap();
    let before = client.put("same", "1").await.unwrap().header.revision;
    let file = lines(&["a1", "a2", "a3", "a4", "expiring", "new", "same"].map(|key| (key, "1")));
    for (unchanged, revisions) in [(1, Some((before + 1).to_string())), (7, None)] {
        let counts = load(&cluster, &file, &["-o", "json"]).expect(0).json();
        assert_eq!(
            counts,
            json!({ "loaded": 7, "unchanged": unchanged, "left_out": 0, "revisions": revisions })
        );
        assert_eq!(client.get("same").await.unwrap().header.revision, before + 1);
    }
    assert_eq!(cluster.cli(&["get", "expiring", "-o", "json"]).json()["kvs"][0]["lease"], 0);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_size_or_a_permission_stops_a_load_before_its_first_write() {
    let cluster = member(&[]).await;
    let keys: Vec<_> = (0..200).map(|number| format!("app/{number}")).collect();
    let small = lines(&keys.iter().map(|key| (key.as_str(), "1")).collect::<Vec<_>>());
    let is_empty = |options: &[&str]| cluster.cli(&[&["get", "app/0"], options].concat()).code == Some(1);

    let large =
        load(&cluster, &(small.clone() + &lines(&[("app/z", &"x".repeat(1600 << 10))])), &[]).expect(2);
    assert!(large.stderr.contains("\"app/z\" is refused") && is_empty(&[]), "{large:?}");
    assert!(load(&cluster, &small, &["--bytes-max", "1KiB"]).expect(2).stderr.contains("limit of 1.0 KiB"));

    let password = enable_users(&cluster, &[("write", "app/")]);
    let password = password.path().to_str().unwrap();
    let [ann, root] = ["ann", "root"].map(|user| ["--user", user, "--password-file", password]);
    let denied = load(&cluster, &(small.clone() + &lines(&[("b", "")])), &ann).expect(5);
    assert!(denied.stderr.contains("\"b\" is refused") && is_empty(&root), "{denied:?}");
    assert_eq!(load(&cluster, &small, &ann).expect(0).stdout, "200 loaded\n");
}
