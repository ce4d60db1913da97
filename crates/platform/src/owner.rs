//! Finds out whether this process would put its files among those of another user, who could not use them.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::Path,
    process,
};

use rustix::process::geteuid;

/// The mode bits of a directory that is shared through its group on purpose, as by Kubernetes' `fsGroup`.
const SHARED: u32 = 0o2020;

/// Returns the user to whom the data in `dir` belongs, unless this process may add to it.
///
/// The data belongs to the owner of the file `marker`. Until that file exists, any ordinary user may fill the directory,
/// as with a container's volume. Root must leave it to the directory's owner.
pub fn foreign_owner(dir: &Path, marker: &str) -> Option<u32> {
    let user = geteuid();
    let directory = fs::metadata(dir).ok()?;
    let marker = fs::metadata(dir.join(marker)).ok();
    let owner = marker.as_ref().unwrap_or(&directory).uid();

    let is_open_to_users = marker.is_none() || directory.mode() & SHARED == SHARED;
    if owner == user.as_raw() || (is_open_to_users && !user.is_root()) {
        return None;
    }

    // Some file systems, such as shares and NFS with squashed users, give all files the same owner.
    (owner_of_new_file(dir) != Some(owner)).then_some(owner)
}

fn owner_of_new_file(dir: &Path) -> Option<u32> {
    let path = dir.join(format!("owner-{}-{}.tmp", process::id(), crate::time_awake().as_nanos()));
    let created = File::create_new(&path).ok()?.metadata();
    let _ = fs::remove_file(path);
    Some(created.ok()?.uid())
}
