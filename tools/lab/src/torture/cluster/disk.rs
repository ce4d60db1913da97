//! A small per-member disk that can be filled without affecting the host.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::{
    fs::{FallocateFlags, fallocate, statvfs},
    io::Errno,
};

/// The name of the file used to fill the disk.
const BALLAST: &str = "ballast";

/// A file system that is mounted over a member's data directory. Dropping it unmounts it.
pub struct SmallDisk(pub(super) PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs of 512 MiB at `path`. Returns `None` if mounting fails, which usually means that the
    /// process is not root.
    pub fn mount(path: &Path) -> Option<SmallDisk> {
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=512m", "tmpfs"]).arg(path).output();
        mounted.is_ok_and(|output| output.status.success()).then(|| SmallDisk(path.to_owned()))
    }

    /// Whether this process can mount a disk. In a container, even root may be unable to.
    pub(crate) fn can_mount() -> bool {
        tempfile::tempdir().is_ok_and(|dir| SmallDisk::mount(dir.path()).is_some())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = statvfs(&self.0)?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    /// Fills the disk until about `left_bytes` are free.
    pub fn fill(&self, left_bytes: u64) -> io::Result<()> {
        let ballast = fs::File::create(self.0.join(BALLAST))?;
        let size = self.free_bytes()?.saturating_sub(left_bytes).max(1);
        match fallocate(&ballast, FallocateFlags::empty(), 0, size) {
            // The member took the space first, so the disk is full anyway.
            Err(Errno::NOSPC) | Ok(()) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Frees the space that [`SmallDisk::fill`] took.
    pub fn empty(&self) -> io::Result<()> {
        fs::remove_file(self.0.join(BALLAST))?;
        // Otherwise a power cut could bring the file back.
        fs::File::open(&self.0)?.sync_all()
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}
