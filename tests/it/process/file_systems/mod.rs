//! A member restarts with its data on the file systems that people have.

use std::{fs, path::Path, process::Command};

use tempfile::{NamedTempFile, TempPath};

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

/// Compiles a library of this folder, which makes a process behave as on another file system.
fn imitation(name: &str) -> TempPath {
    let library = NamedTempFile::new().unwrap().into_temp_path();
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-Wall", "-Werror", "-o"]).arg(&library);
    compiler.arg(root().join(format!("tests/it/process/file_systems/{name}.c"))).arg("-ldl");
    cli::finish(compiler).expect(0);
    library
}

fn launch_with(cluster: &mut Cluster, library: &Path) {
    let mut serve = cluster.serve_command(1, &[]);
    serve.env("LD_PRELOAD", library);
    cluster.spawn(1, serve);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn with_the_locks_of_nfs() {
    needs::require!(tool("cc"));
    let nfs = imitation("nfs_locks");
    let mut cluster = stopped_member().await;
    launch_with(&mut cluster, &nfs);

    assert_has_its_data(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn after_an_overlay_has_refused_to_move_its_data() {
    needs::require!(tool("cc"));
    let overlay = imitation("overlay");
    let mut cluster = stopped_member().await;

    for words in [&["set-aside"][..], &["recover", "--yes"]] {
        let mut command = cli::command();
        command.args(words).arg("--data-dir").arg(cluster.data_dir(1)).env("LD_PRELOAD", &overlay);
        let done = cli::finish(command);
        assert_ne!(done.code, Some(0), "{done:?}");
        assert!(done.stderr.contains("copy the data directory to one volume"), "{done:?}");
    }

    launch_with(&mut cluster, &overlay);
    assert_has_its_data(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn after_an_earlier_release_has_moved_only_the_identity_on_an_overlay() {
    needs::require!(tool("cc"));
    let overlay = imitation("overlay");
    let mut cluster = stopped_member().await;
    let dir = cluster.data_dir(1);
    fs::create_dir(dir.join("set-aside.partial")).unwrap();
    fs::rename(dir.join("identity.toml"), dir.join("set-aside.partial/identity.toml")).unwrap();
    litter(&dir);
    launch_with(&mut cluster, &overlay);

    assert_has_its_data(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn with_a_damaged_state_on_an_overlay() {
    needs::require!(tool("cc"));
    let overlay = imitation("overlay");
    let mut cluster = stopped_member().await;
    fs::write(cluster.data_dir(1).join("state/00000001/db"), vec![0xa5; 1 << 20]).unwrap();
    fs::write(cluster.data_dir(1).join("state/00000001/conf"), "not the settings that sled has written")
        .unwrap();
    launch_with(&mut cluster, &overlay);

    assert_has_its_data(&cluster).await;
    assert!(cluster.log(1).contains("rebuilding it"), "{}", cluster.log(1));
}

/// Adds the files that macOS, Windows and a file server leave in an archive or a shared folder.
fn litter(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap).collect::<Vec<_>>() {
        if entry.path().is_dir() {
            litter(&entry.path());
        }
        fs::write(dir.join(format!("._{}", entry.file_name().display())), "attributes").unwrap();
    }
    fs::write(dir.join(".DS_Store"), "icons").unwrap();
    fs::write(dir.join("Thumbs.db"), "pictures").unwrap();
    fs::create_dir(dir.join("@eaDir")).unwrap();
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn with_files_of_other_programs_in_every_folder() {
    let mut cluster = stopped_member().await;
    litter(&cluster.data_dir(1));
    cluster.launch(1, &[]);

    assert_has_its_data(&cluster).await;
}
