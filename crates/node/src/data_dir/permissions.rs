//! Who may use a data directory, and what to do if this user may not.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use quorate_backup::private;
use quorate_config::Config;
use quorate_telemetry::warn;
use rustix::{
    fs::{Access, AtFlags, CWD, accessat},
    io::Errno,
    process::geteuid,
};

use super::{contents::DATA, error::DataError};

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
    format!(
        "run this as the member's user; if that is this one, run `chown -R {user} {dir}` as root, or set data_dir"
    )
}

/// Fails if this user may not create files in one of the member's folders. Otherwise the member would start, and fail
/// only at its next snapshot or log segment.
pub fn check_folders(config: &Config) -> Result<(), DataError> {
    let dir = &config.data_dir;
    let segments = dir.join("log").join(config.log_store.to_string());
    let needed = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;

    for folder in [dir.clone()].into_iter().chain(DATA.map(|name| dir.join(name))).chain([segments]) {
        // Any other error is left to the step that needs the folder.
        if folder.is_dir()
            && let Err(error @ (Errno::ACCESS | Errno::ROFS)) =
                accessat(CWD, &folder, needed, AtFlags::EACCESS)
        {
            return Err(DataError::file("write to", &folder, error.into()));
        }
    }
    Ok(())
}
