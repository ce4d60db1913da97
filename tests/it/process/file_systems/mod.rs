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
