//! The files that hold values are private to their owner.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use crate::support::cluster::{Cluster, Spec};

/// Lists the files and directories at and below `path` that the group or others can access.
fn shared(path: &Path) -> Vec<String> {
    // Temporary files come and go.
    let mode = fs::metadata(path).map_or(0, |found| found.permissions().mode());
    let own = (mode & 0o077 != 0).then(|| format!("{}: {mode:o}", path.display()));
    let below = fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| shared(&entry.path()));
    own.into_iter().chain(below).collect()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_data_directory_is_private_even_if_it_was_made_for_everyone() {
    let one = || Spec { members: 1, ..Spec::default() };
    let mut old = Cluster::prepare(one()).await;
    fs::create_dir_all(old.data_dir(1)).expect("a directory");
    fs::set_permissions(old.data_dir(1), fs::Permissions::from_mode(0o755)).expect("a mode");
    old.launch_all(&[]);
    old.wait_all_ready().await;
    old.cli(&["put", "password", "secret"]).expect(0);
    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup");
    old.cli(&["backup", "save", backup.to_str().expect("UTF-8")]).expect(0);
    let new = Cluster::prepare(one()).await;
    new.restore(1, &backup).expect(0);
    assert_eq!([shared(&old.data_dir(1)), shared(&backup), shared(&new.data_dir(1))].concat(), [""; 0]);
}
