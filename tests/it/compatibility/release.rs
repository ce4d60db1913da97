//! The recorded files of a release.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use crate::support::cli;

/// The root of the repository.
pub const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const RELEASES: &str = "tests/it/compatibility/releases";

/// Returns the binary of the last release, which `make upgrade-test` builds.
pub fn last_binary() -> PathBuf {
    env::var_os("QUORATE_OLD_BIN").expect("QUORATE_OLD_BIN").into()
}

/// A set of data directories that is recorded for every release.
#[derive(Clone, Copy, Debug)]
pub struct DataSet {
    pub name: &'static str,
    pub members: u64,
    pub log_store: &'static str,
}

/// One member that was killed. Its log has several segments, and entries that its state has not applied. The
/// outcome of some of them depends on the rules of `apply`.
pub const WAL: DataSet = DataSet { name: "wal", members: 1, log_store: "wal" };
/// Like [`WAL`], with the other log store.
pub const SLED: DataSet = DataSet { name: "sled", members: 1, log_store: "sled" };
/// Three members that were killed. One of them has missed entries that the others have purged.
pub const CLUSTER: DataSet = DataSet { name: "cluster", members: 3, log_store: "wal" };

/// One member with local reads that was killed. It has users and roles, a lease that has partly run out, and a
/// lock that was taken with a claim. Some of these are in its snapshot, and some only in its log.
pub const USERS: DataSet = DataSet { name: "users", members: 1, log_store: "wal" };

/// One member that was killed after it had used every rule of log format 4. It has no snapshot and no state.
pub const ROTATION_LOG: DataSet = DataSet { name: "rotation-log", members: 1, log_store: "wal" };
/// The member of [`ROTATION_LOG`], with its state, after it has taken a snapshot and purged its log.
pub const ROTATION_SNAPSHOT: DataSet = DataSet { name: "rotation-snapshot", members: 1, log_store: "wal" };

/// Three replicas with the setting `peers` that were killed. One has replaced its lost disk, and one has joined again
/// after its removal.
pub const REPLICAS: DataSet = DataSet { name: "replicas", members: 3, log_store: "wal" };

/// Defines two tests for each function that checks some releases. CI checks [`Release::sample`], and the long tier
/// checks the others.
macro_rules! test_releases {
    ($($check:ident),+ $(,)?) => {$(
        mod $check {
            use super::*;

            #[test_tag::tag(slow)]
            #[tokio::test(flavor = "multi_thread")]
            async fn sample() {
                $check(Release::sample().into()).await;
            }

            #[test_tag::tag(long)]
            #[tokio::test(flavor = "multi_thread")]
            async fn others() {
                let mut others = Release::all();
                others.retain(|release| !Release::sample().contains(release));
                $check(others).await;
            }
        }
    )+};
}
pub(super) use test_releases;

/// A release, named by its commit.
#[derive(Clone, Debug, PartialEq)]
pub struct Release(pub String);

impl Release {
    pub fn all() -> Vec<Release> {
        let found = fs::read_dir(Path::new(ROOT).join(RELEASES)).unwrap();
        let mut names: Vec<_> =
            found.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        assert!(names.len() >= 2, "releases are missing: {names:?}");
        names.into_iter().map(Release).collect()
    }

    /// The first release of each log format, and the last release.
    pub fn sample() -> [Release; 5] {
        ["2bb5c89", "6f4b6e03", "d703110e", "41c31bc5", "0946a7ca"].map(|commit| Release(commit.into()))
    }

    pub fn first() -> Release {
        Release("2bb5c89".into())
    }

    pub fn second() -> Release {
        Release("6f4b6e03".into())
    }

    /// Whether the release has log format 3, and so the set [`USERS`].
    pub fn has_users(&self) -> bool {
        self.0 != Release::first().0 && self.0 != Release::second().0
    }

    /// Whether the release has log format 4, and so the sets [`ROTATION_LOG`] and [`ROTATION_SNAPSHOT`].
    pub fn has_rotation(&self) -> bool {
        self.has_users() && self.0 != "d703110e"
    }

    /// Whether the release has the setting `peers`, and so the set [`REPLICAS`].
    pub fn has_replicas(&self) -> bool {
        self.has_rotation() && !["41c31bc5", "2d6edac8"].contains(&self.0.as_str())
    }

    pub fn file(&self, name: &str) -> PathBuf {
        Path::new(ROOT).join(RELEASES).join(&self.0).join(name)
    }

    /// The data directories of a set, named by member id.
    pub fn archive(&self, set: DataSet) -> PathBuf {
        self.file(&format!("{}.tar.gz", set.name))
    }

    /// What the release reported about a set before it was killed.
    pub fn report(&self, set: DataSet) -> PathBuf {
        self.file(&format!("{}.txt", set.name))
    }

    pub fn contents(&self, set: DataSet) -> String {
        fs::read_to_string(self.report(set)).unwrap()
    }

    /// A backup of [`CLUSTER`]. The first release has none.
    pub fn backup(&self) -> PathBuf {
        self.file("cluster.backup")
    }

    /// Returns a copy of the data directories of a set.
    pub fn unpack(&self, set: DataSet) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(self.archive(set)).arg("-C").arg(dir.path());
        cli::finish(tar).expect(0);
        dir
    }
}

/// The files in `dir` that have the given extension, sorted by name.
pub fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = all.filter(|path| path.extension().is_some_and(|own| own == extension)).collect();
    found.sort();
    found
}
