//! Stops a member whose data directory has been deleted, moved or replaced. Its open files would go on taking
//! writes, which the next start would not find.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_common::env::blocking;

use super::{
    identity::DataDir,
    lock::{Inode, inode},
};
use crate::base::{Base, IDLE_TICK};

/// Returns the reason once the data directory, or one of the folders that the member writes to, is gone.
pub async fn watch_directory(base: Arc<Base>, dir: Arc<DataDir>) -> String {
    let folders = [dir.path().to_owned(), dir.join("log"), dir.join("state")];
    let known: Arc<[(PathBuf, Inode)]> =
        folders.into_iter().filter_map(|path| Some((path.clone(), inode_at(&path).ok()?))).collect();
    loop {
        base.tick(IDLE_TICK).await;
        let known = known.clone();
        let gone = blocking(move || known.iter().find(|(path, was)| is_gone(path, *was)).cloned());
        if let Ok(Some((path, _))) = gone.await {
            return format!("{} was deleted, moved or replaced while the member was running", path.display());
        }
    }
}

fn inode_at(path: &Path) -> io::Result<Inode> {
    fs::metadata(path).map(inode)
}

/// Other errors may be temporary, and stop the member anyway if they reach a write.
fn is_gone(path: &Path, was: Inode) -> bool {
    inode_at(path).map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |found| found != was)
}
