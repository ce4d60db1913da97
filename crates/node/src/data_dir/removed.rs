//! The data that a replica had when it was removed from its cluster. It waits in a subdirectory, whose identity file also
//! shows that this directory has belonged to a cluster.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use quorate_telemetry::warn;
use quorate_types::{ClusterId, Error};

use super::identity::{DATA, DataDir, IDENTITY, Identity, REMOVED, move_all, remove_dir};

/// A replica that catches up needs this many times the size of its former data, for a snapshot and for the state.
const CATCH_UP_COPIES: u64 = 2;

impl DataDir {
    /// Moves the data of a removed member to the subdirectory, in place of any earlier data there. Returns its path. The
    /// identity goes last, so that the next start completes an interrupted move.
    pub fn set_aside_removed(&self) -> Result<PathBuf, Error> {
        let target = self.join(REMOVED);
        let moved = fs::create_dir_all(&target)
            .and_then(|()| move_all(DATA.into_iter(), self.path(), &target))
            .and_then(|()| File::open(self.path())?.sync_all())
            .and_then(|()| fs::rename(self.join(IDENTITY), target.join(IDENTITY)));
        let failed = |error| {
            Error::Invalid(self.explain(format!("cannot move data to {}: {error}", target.display())))
        };
        moved.map_err(failed).map(|()| target.clone())
    }

    /// Returns the cluster from which this replica was last removed.
    pub fn left_cluster(&self) -> Result<Option<ClusterId>, Error> {
        let path = self.join(REMOVED).join(IDENTITY);
        let unreadable = |why: &str| Error::Invalid(format!("cannot read {}: {why}", path.display()));
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|error| unreadable(&error.to_string()))?,
        };
        let former: Identity = toml::from_str(&text).map_err(|error| unreadable(error.message()))?;
        Ok(Some(former.cluster_id))
    }

    /// Deletes the former data if the replica could not catch up beside it. `reserve` is the space that must stay free.
    ///
    /// A leader of `admitted_by` has just confirmed its quorum, so that cluster has every write that the replica had as
    /// its member. The data of any other cluster may be the only copy, and stays.
    pub fn make_room_to_rejoin(&self, admitted_by: ClusterId, reserve: u64) -> Result<(), Error> {
        let former = self.join(REMOVED);
        let bytes: u64 = DATA.iter().map(|name| size_of(&former.join(name))).sum();
        let needed = bytes.saturating_mul(CATCH_UP_COPIES).saturating_add(reserve);
        if bytes == 0 || self.free_space().is_ok_and(|free| free.bytes >= needed) {
            return Ok(());
        }
        let path = former.display();
        if self.left_cluster()? != Some(admitted_by) {
            warn!(%path, bytes, "the data of another cluster may leave too little space to catch up: move it elsewhere");
            return Ok(());
        }
        let removed = DATA.iter().try_for_each(|name| remove_dir(&former.join(name)));
        removed.map_err(|error| Error::Invalid(format!("cannot delete the old data in {path}: {error}")))?;
        warn!(%path, bytes, "deleted this replica's former data to make room: the cluster has all its writes up to its removal");
        Ok(())
    }
}

/// Returns the size of the readable files at or below `path`.
fn size_of(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_of(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_config::Config;

    use super::*;
    use crate::Disks;

    const CLUSTER: ClusterId = 7;

    #[test]
    fn former_data_is_deleted_only_if_space_is_short_and_its_cluster_has_admitted_the_replica() {
        let root = tempfile::tempdir().unwrap();
        let config = Config::standalone(root.path());
        let dir = DataDir::open(&config, Arc::new(Disks)).unwrap();
        fs::create_dir(dir.join("state")).unwrap();
        fs::write(dir.join("state/db"), "data").unwrap();
        dir.save_identity(&Identity::new(&config, CLUSTER)).unwrap();
        let data = dir.set_aside_removed().unwrap().join("state/db");

        for (admitted_by, reserve, is_kept) in
            [(CLUSTER, 0, true), (8, u64::MAX, true), (CLUSTER, u64::MAX, false)]
        {
            dir.make_room_to_rejoin(admitted_by, reserve).unwrap();
            assert_eq!(data.exists(), is_kept, "admitted by {admitted_by}, with a reserve of {reserve}");
            assert_eq!(dir.left_cluster(), Ok(Some(CLUSTER)));
        }
    }
}
