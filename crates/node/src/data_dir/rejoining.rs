//! What data that was set aside means for a replica that starts without data.

use std::{fs, io, path::Path};

use quorate_types::ClusterId;

use super::{
    contents::{AsideReason, DATA, IDENTITY, older_data},
    identity::{DataDir, Identity},
};
use crate::start_error::StartError;

impl DataDir {
    /// Returns the cluster from which this replica was last removed.
    pub fn left_cluster(&self) -> Result<Option<ClusterId>, StartError> {
        let names = AsideReason::Removal
            .names_in(self.path())
            .map_err(|error| self.cannot("read", self.path(), error))?;
        let mut files = names.iter().map(|name| self.join(name).join(IDENTITY));
        // A file that cannot be reached must not be taken for none.
        let Some(path) = files.rfind(|path| path.try_exists().unwrap_or(true)) else { return Ok(None) };

        let text = fs::read_to_string(&path).map_err(|error| self.cannot("read", &path, error))?;
        let former: Identity = toml::from_str(&text)
            .map_err(|error| self.cannot("read", &path, io::Error::other(error.message())))?;
        Ok(Some(former.cluster_id))
    }

    /// Returns why the replica should not join yet, if data that was set aside leaves no room to catch up. `reserve` is
    /// the space that must stay free.
    ///
    /// The replica is expected to need as much as it had before, for its log, its snapshot and its state.
    pub fn lack_of_room(&self, reserve: u64) -> Option<String> {
        let data_bytes = |dir: &Path| DATA.iter().map(|name| size_of(&dir.join(name))).sum::<u64>();
        let sizes = older_data(self.path()).into_iter().map(|dir| (data_bytes(&dir), dir));
        let (bytes, largest) = sizes.filter(|(bytes, _)| *bytes > 0).max()?;

        let needed = bytes.saturating_add(reserve);
        (self.free_space().ok()?.bytes < needed).then(|| {
            format!(
                "this replica needs {} MiB of free space to catch up: enlarge the disk, or move the old data in {} to \
                 another one. It may hold the only copy of some writes (docs/data-directory.md#set-data-aside)",
                needed.div_ceil(1 << 20),
                largest.display()
            )
        })
    }
}

/// Returns the size of the readable files at or below `path`.
fn size_of(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_of(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}
