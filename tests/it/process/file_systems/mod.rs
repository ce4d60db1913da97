//! A member restarts with its data on the file systems that people have.

use std::{fs, path::Path, process::Command};

use crate::support::{
    cli,
    cluster::{Cluster, Spec},
    needs,
    repository::root,
};

/// Starts a single member, writes a key, and stops the member.
async fn stopped_member() -> Cluster {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "greeting", "hello"]).expect(0);
    assert_eq!(cluster.stop(1), Some(0));
    cluster
}

async fn assert_has_its_data(cluster: &Cluster) {
    cluster.wait_ready(1).await;
    assert_eq!(cluster.cli(&["get", "greeting"]).expect(0).stdout.trim(), "hello");
}

#[tokio::test]
async fn with_the_locks_of_nfs() {
    needs::require!(tool("cc"));
    let dir = tempfile::tempdir().unwrap();
    let library = dir.path().join("nfs_locks.so");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"]).arg(&library);
    compiler.arg(root().join("tests/it/process/file_systems/nfs_locks.c")).arg("-ldl");
    cli::finish(compiler).expect(0);

    let mut cluster = stopped_member().await;
    let mut serve = cluster.serve_command(1, &[]);
    serve.env("LD_PRELOAD", &library);
    cluster.spawn(1, serve);

    assert_has_its_data(&cluster).await;
}

/// Adds the files that macOS leaves in an archive or a shared folder.
fn litter(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap).collect::<Vec<_>>() {
        if entry.path().is_dir() {
            litter(&entry.path());
        }
        fs::write(dir.join(format!("._{}", entry.file_name().display())), "attributes").unwrap();
    }
    fs::write(dir.join(".DS_Store"), "icons").unwrap();
}

#[tokio::test]
async fn with_hidden_files_of_macos_in_every_folder() {
    let mut cluster = stopped_member().await;
    litter(&cluster.data_dir(1));
    cluster.launch(1, &[]);

    assert_has_its_data(&cluster).await;
}
