//! The names in a data directory, and what a directory may contain before a member uses it.
//!
//! ```text
//! identity.toml       the ids of the cluster and the member, and what it must remember across a restart
//! LOCK                locked while a member runs
//! log/
//!   KIND              the setting `log_store`
//!   wal/              the segments of the write-ahead log
//! snapshots/          the newest snapshot
//! state/
//!   CURRENT           names the folder that is in use
//!   00000001/         the database. A rewrite, or a snapshot from the leader, creates the next folder
//!   lease-clock.toml  lets leases run out while an embedded store without addresses is closed
//! ```

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use quorate_identity::{IdentityRefusal, Refused};
use quorate_store::{atomic_file::ignore_not_found, placeholders::is_placeholder};
use quorate_telemetry::warn;

use super::error::DataError;

/// The file that makes a directory a member's.
pub const IDENTITY: &str = "identity.toml";
pub(super) const LOCK: &str = "LOCK";
/// The socket through which the workers of a Python program reach the member that they share.
pub const WORKERS_SOCKET: &str = "workers.sock";
/// The subdirectories that hold a member's data.
pub(super) const DATA: [&str; 3] = ["log", "state", "snapshots"];
/// The file that holds the join key, which identifies a joining member until it has an id.
pub(super) const JOIN_KEY: &str = "join.key";
/// The file that exists while a backup is being restored.
pub(super) const RESTORING: &str = "restoring";
/// The subdirectory for the temporary files of a disaster recovery.
pub(super) const RECOVERY: &str = "recovery";
/// Where a disaster recovery builds the data of the new cluster.
pub(super) const RECOVERED: &str = "recovery/new";
/// What a member leaves beside its data, and what affects the next start even without data.
pub(super) const MARKS: [&str; 5] =
    [RESTORING, RECOVERY, JOIN_KEY, IdentityRefusal::FORMER_CLUSTER, Refused::FILE];
/// Leftovers that have no effect.
const HARMLESS: [&str; 6] =
    [LOCK, WORKERS_SOCKET, "join.tmp", "identity.tmp", "former-cluster.tmp", "refused.tmp"];

/// Why data is set aside. It names the subdirectory: `before-removal`, then `before-removal-2`, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AsideReason {
    Removal,
    Recovery,
    /// An operator has run `quorate set-aside`.
    Command,
}

impl AsideReason {
    pub(super) const ALL: [AsideReason; 3] =
        [AsideReason::Removal, AsideReason::Recovery, AsideReason::Command];

    pub(super) fn first_name(self) -> &'static str {
        match self {
            AsideReason::Removal => "before-removal",
            AsideReason::Recovery => "before-recovery",
            AsideReason::Command => "set-aside",
        }
    }

    /// Returns the name of the subdirectory until it has all the data.
    pub(super) fn partial_name(self) -> String {
        format!("{}.partial", self.first_name())
    }

    /// Returns the names of the subdirectories in `dir` that have this reason, from the oldest to the newest.
    pub(super) fn names_in(self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.extend(entry?.file_name().into_string().ok().filter(|name| self.number_of(name).is_some()));
        }
        names.sort_by_key(|name| self.number_of(name));
        Ok(names)
    }

    /// Returns a name that comes after all of [`AsideReason::names_in`].
    pub(super) fn next_name(self, dir: &Path) -> io::Result<String> {
        Ok(match self.names_in(dir)?.last().and_then(|name| self.number_of(name)) {
            Some(last) => format!("{}-{}", self.first_name(), last.saturating_add(1)),
            None => self.first_name().to_owned(),
        })
    }

    fn number_of(self, name: &str) -> Option<u64> {
        match name.strip_prefix(self.first_name())? {
            "" => Some(1),
            suffix => suffix.strip_prefix('-')?.parse().ok(),
        }
    }
}

/// Whether a directory belongs to a member.
pub fn has_identity(path: &Path) -> bool {
    path.join(IDENTITY).exists()
}

/// Whether a directory has a member's files, even if some are lost. A folder named `log` alone could be any program's.
pub(super) fn has_member_files(path: &Path) -> bool {
    let signs = [IDENTITY, "log/KIND", "state/CURRENT", AsideReason::Removal.first_name()];
    signs.iter().any(|name| path.join(name).exists())
}

/// Returns the subdirectories with data that was set aside, by Quorate or by hand.
pub(super) fn older_data(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries.map(|entry| entry.path()).filter(|path| has_member_files(path)).collect();
    found.sort();
    found
}

/// Removes a directory and its contents, if it exists.
pub(super) fn remove_dir(path: &Path) -> io::Result<()> {
    ignore_not_found(fs::remove_dir_all(path))
}

/// Fails if the directory contains files but has never had member data, because it may belong to another program.
pub(super) fn refuse_foreign(path: &Path) -> Result<(), DataError> {
    if DATA.iter().chain(&[IDENTITY]).any(|name| path.join(name).exists()) || has_set_data_aside(path) {
        return Ok(());
    }

    let fail = |error| DataError::file("read data directory", path, error);
    for entry in fs::read_dir(path).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        let name = entry.file_name();
        if HARMLESS.iter().chain(&MARKS).any(|known| name == **known) || is_placeholder(&entry) {
            continue;
        }

        // If a member runs in the subdirectory, `data_dir` names its parent by mistake.
        let inner = entry.path();
        if !has_member_files(&inner) || is_locked(&inner) {
            return Err(DataError::Unfit(format!(
                "data directory {} is not empty and not a quorate data directory: it holds {}. Move that elsewhere, \
                 or set data_dir to another directory",
                path.display(),
                name.display()
            )));
        }
        warn!(path = %inner.display(), "a subdirectory has a member's data, which counts as set aside and is not used");
    }
    Ok(())
}

/// Whether Quorate has set data aside here. Other files, such as an audit log, stay behind when it does.
fn has_set_data_aside(path: &Path) -> bool {
    AsideReason::ALL.iter().any(|reason| {
        path.join(reason.partial_name()).exists()
            || reason.names_in(path).is_ok_and(|names| !names.is_empty())
    })
}

/// Asks for a shared lock, because NFS grants no exclusive one on a file that is open only for reading.
fn is_locked(path: &Path) -> bool {
    let Ok(file) = File::open(path.join(LOCK)) else { return false };
    let is_locked = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));

    // A child process that shares the open file would keep the lock.
    let _ = file.unlock();
    is_locked
}
