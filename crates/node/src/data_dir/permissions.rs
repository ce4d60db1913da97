//! Who may use a data directory, and what to do if this user may not.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use quorate_backup::private;
use quorate_telemetry::warn;
use rustix::process::geteuid;

/// The mode bits of a directory that is shared through its group on purpose: set-group-id, and write for the group.
const SHARED: u32 = 0o2020;

/// Makes a data directory private to its owner, or warns.
///
/// Kubernetes' `fsGroup` gives a member a volume of root's through the group. Such a directory is left alone: the
/// member cannot change its mode, and root would lock the member out by doing so.
pub fn make_private(dir: &Path) {
    if fs::metadata(dir)
        .is_ok_and(|found| found.uid() != geteuid().as_raw() && found.mode() & SHARED == SHARED)
    {
        return;
    }
    if let Err(error) = private::restrict_directory(dir) {
        warn!(path = %dir.display(), %error, "other users may read the data directory: give it to this user, with mode 700");
    }
}

/// Says what to do if this user may not use a file in `dir`.
pub fn remedy(dir: &Path) -> String {
    let (user, dir) = (geteuid().as_raw(), dir.display());
    format!("run this as the member's user; if that is this one, run `chown -R {user} {dir}` as root")
}

/// Says why the data directory cannot be used, and what to do about it.
pub fn unusable(dir: &Path, error: &io::Error) -> String {
    use io::ErrorKind::{AlreadyExists, NotADirectory, PermissionDenied, ReadOnlyFilesystem};
    match error.kind() {
        AlreadyExists | NotADirectory => "a file is in the way: set data_dir to a directory".to_owned(),
        PermissionDenied => format!("permission denied: {}, or set data_dir", remedy(dir)),
        ReadOnlyFilesystem => "the file system is read-only: mount it writable, or set data_dir".to_owned(),
        _ => error.to_string(),
    }
}
