//! The files and ports of a member, which a forked child must not hold.
//!
//! A child inherits every descriptor. If its parent then crashes, the child would keep the data directory locked and the
//! ports in use, and the member could not start again.

use std::{
    io,
    os::{fd::BorrowedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use quorate::{Config, node::WORKERS_SOCKET};
use quorate_platform::{InheritedPorts, Shortcut, descriptors::let_go_after_fork, path_of_open_file};

/// What a member opens in its data directory. Other files there may be the program's.
const OWN_FILES: [&str; 4] = ["LOCK", "log", "state", "snapshots"];

/// Finds the descriptors that a member holds, so that a forked child can let go of them. It has no mutex,
/// because a fork could leave one locked.
pub struct MemberDescriptors {
    data_dir: PathBuf,
    is_in_use: AtomicBool,
}

impl MemberDescriptors {
    /// Describes the member that runs with `config`, which must have absolute paths.
    pub fn new(config: &Config) -> MemberDescriptors {
        MemberDescriptors { data_dir: config.data_dir.clone(), is_in_use: true.into() }
    }

    /// Notes that the member has stopped. The program may use its files from now on.
    pub fn clear(&self) {
        self.is_in_use.store(false, SeqCst);
    }

    /// In a forked child, lets go of the member's descriptors.
    pub fn let_go(&self) -> io::Result<()> {
        if !self.is_in_use.swap(false, SeqCst) {
            return Ok(());
        }

        let ports = InheritedPorts::take();
        let canonical = self.data_dir.canonicalize().unwrap_or_else(|_| self.data_dir.clone());
        let_go_after_fork(|open| {
            is_own_file(open, &canonical) || ports.contains(open) || is_workers_socket(open, &self.data_dir)
        })
    }
}

/// The directory itself counts, because the workers that share a member lock it.
fn is_own_file(open: BorrowedFd<'_>, data_dir: &Path) -> bool {
    let is_own =
        |path: PathBuf| path == data_dir || OWN_FILES.iter().any(|own| path.starts_with(data_dir.join(own)));
    path_of_open_file(open).is_ok_and(is_own)
}

fn is_workers_socket(open: BorrowedFd<'_>, data_dir: &Path) -> bool {
    let is_own = |path: &Path| {
        path.ends_with(WORKERS_SOCKET)
            && path.parent().is_some_and(|dir| dir == data_dir || Shortcut::matches(dir))
    };
    let address = open.try_clone_to_owned().and_then(|copy| UnixStream::from(copy).local_addr());
    address.is_ok_and(|address| address.as_pathname().is_some_and(is_own))
}
