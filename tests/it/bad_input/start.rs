//! A member that cannot start exits promptly and explains how to fix the problem.

use std::{fs, net::TcpListener, process::Command};

use super::{assert_serving, one_member};
use crate::support::{
    cli::{self, Done},
    cluster::{Cluster, Spec},
};

/// The exit code for an invalid configuration.
const USAGE: i32 = 2;
/// The exit code for a failed start.
const FAILED: i32 = 3;

/// Checks that the member refuses to start with this exit code, and that its output contains all
/// `words`.
fn refuses(command: Command, code: i32, words: &[&str]) -> Done {
    let done = cli::finish(command).expect(code);
    let output = format!("{}{}", done.stdout, done.stderr);
    for word in words {
        assert!(output.contains(word), "{word:?} is not in the output: {done:?}");
    }
    assert!(!output.contains("panicked"), "{done:?}");
    done
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_another_member_is_refused() {
    let spec = Spec { members: 3, ..Spec::default() };
    let mut cluster = Cluster::start(spec).await;
    cluster.kill(1);
    cluster.kill(2);
    let command = cluster.serve_command_on(&cluster.data_dir(1), 2, &[]);
    refuses(command, FAILED, &["member 1", "2"]);
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_in_use_is_refused() {
    let cluster = one_member().await;
    // Use different ports, so that only the directory conflicts.
    let other = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    refuses(other.serve_command_on(&cluster.data_dir(1), 1, &[]), FAILED, &["in use by another process"]);
    assert_serving(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_occupied_port_is_reported_with_its_address() {
    for peer in [false, true] {
        let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
        let addr = if peer { cluster.peer_addr(1) } else { cluster.client_addr(1) };
        let _occupied = TcpListener::bind(addr).expect("a free port");
        refuses(cluster.serve_command(1, &[]), FAILED, &[addr]);
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_created_is_reported_with_its_path() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("a-file");
    fs::write(&file, "in the way").expect("a file");
    refuses(cluster.serve_command_on(&file.join("data"), 1, &[]), FAILED, &["a-file"]);
    refuses(cluster.serve_command_on(&file, 1, &[]), FAILED, &["a-file"]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_with_foreign_files_is_refused_and_left_unchanged() {
    let cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("thesis.tex"), "ten years").expect("a file");
    let words = ["not empty and not a quorate data directory", "thesis.tex"];
    refuses(cluster.serve_command_on(dir.path(), 1, &[]), FAILED, &words);
    assert_eq!(fs::read_dir(dir.path()).expect("a directory").count(), 1, "files were added");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn placeholders_do_not_make_a_directory_foreign_but_other_hidden_files_do() {
    let mut cluster = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    let dir = cluster.data_dir(1);
    for folder in [".snapshot/hourly.0", ".Trash-1000", "@eaDir"] {
        fs::create_dir_all(dir.join(folder)).expect("a folder");
    }
    for (name, text) in [(".gitkeep", ""), (".any-marker", ""), (".gitignore", "*"), (".DS_Store", "Bud1")] {
        fs::write(dir.join(name), text).expect("a file");
    }
    for foreign in [".bashrc", ".git"] {
        fs::write(dir.join(foreign), "text").expect("a file");
        refuses(cluster.serve_command(1, &[]), FAILED, &["not a quorate data directory", foreign]);
        fs::remove_file(dir.join(foreign)).expect("the file");
    }
    fs::create_dir(dir.join(".ssh")).expect("a folder");
    refuses(cluster.serve_command(1, &[]), FAILED, &["not a quorate data directory", ".ssh"]);
    fs::remove_dir(dir.join(".ssh")).expect("the folder");

    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    assert_eq!(fs::read_to_string(dir.join(".gitignore")).expect("the placeholder"), "*");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_error_names_the_field() {
    let cluster = Cluster::prepare(Spec { members: 3, ..Spec::default() }).await;
    let dir = cluster.data_dir(1);
    refuses(cluster.serve_command_on(&dir, 9, &[]), USAGE, &["9"]);
    refuses(cluster.serve_command_on(&dir, 0, &[]), USAGE, &["id"]);
    refuses(cluster.serve_command(1, &["--heartbeat", "10s"]), USAGE, &["heartbeat"]);
    refuses(cluster.serve_command(1, &["--heartbeat", "soon"]), USAGE, &["heartbeat"]);
    refuses(cluster.serve_command(1, &["--member", "no-address"]), USAGE, &["no-address"]);
    refuses(cluster.serve_command(1, &["--replace", "2"]), USAGE, &["join"]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_with_another_log_store_is_refused() {
    let mut cluster = one_member().await;
    cluster.kill(1);
    let dir = cluster.data_dir(1);
    let other = Cluster::prepare(Spec { members: 1, log_store: "sled", ..Spec::default() }).await;
    refuses(other.serve_command_on(&dir, 1, &[]), FAILED, &["wal", "sled"]);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_without_the_setting_keeps_the_log_on_sled() -> Result<(), quorate::Error> {
    use quorate::{Config, LogStoreKind, Node};

    let dir = tempfile::tempdir().expect("a directory");
    let config = Config { default_timeout: crate::support::SOON, ..Config::standalone(dir.path()) };
    for (log_store, version) in [(LogStoreKind::Sled, 1), (config.log_store, 2)] {
        let node = Node::start(Config { log_store, ..config.clone() }).await?;
        node.put("a", "").await?;
        assert_eq!(node.get("a").await?.kv.map(|pair| pair.version), Some(version));
        assert_eq!(node.status().await.log_store, LogStoreKind::Sled);
        node.shutdown().await?;
    }
    Ok(())
}
