//! A member's disk that can lose power: an ext4 file system in an image file.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_common::env::random;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

use super::SmallDisk;

/// `EXT4_IOC_SHUTDOWN`, and its flag that makes it write neither data nor the journal.
const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
const NO_LOG_FLUSH: u32 = 2;

/// The size of a disk that a run may fill, and of any other. An image takes only the space that was written.
const SMALL_BYTES: u64 = 512 << 20;
const LARGE_BYTES: u64 = 8 << 30;

/// An image that is mounted over a member's data directory. Dropping it unmounts it, and keeps the image.
pub(crate) struct ImageDisk {
    image: PathBuf,
    mounted: SmallDisk,
}

impl ImageDisk {
    /// Creates an image beside the directory `path`, and mounts it there. This needs root.
    pub(super) fn create(path: &Path, is_small: bool) -> io::Result<ImageDisk> {
        let image = path.with_extension("img");
        File::create(&image)?.set_len(if is_small { SMALL_BYTES } else { LARGE_BYTES })?;

        // A new image is all zeros, so nothing needs to be initialized.
        let mut format = Command::new("mkfs.ext4");
        format.args(["-q", "-F", "-b", "4096", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"]);
        run(format.arg(&image))?;

        mount(&image, path)?;
        Ok(ImageDisk { image, mounted: SmallDisk(path.to_owned()) })
    }

    /// Whether this process can create such a disk, and stop it.
    pub(crate) fn is_possible() -> bool {
        let attempt = || {
            let dir = tempfile::tempdir()?;
            let path = dir.path().join("data");
            fs::create_dir(&path)?;
            ImageDisk::create(&path, true)?.stop()
        };
        attempt().is_ok()
    }

    /// The file system, for filling it.
    pub(super) fn mounted(&self) -> &SmallDisk {
        &self.mounted
    }

    /// Stops the file system at once. What it has not written to the image is lost.
    #[expect(unsafe_code, reason = "rustix has no safe function for this ioctl")]
    pub(super) fn stop(&self) -> io::Result<()> {
        let root = File::open(&self.mounted.0)?;
        // SAFETY: the kernel reads one `u32` for this opcode, and writes nothing.
        Ok(unsafe { ioctl(&root, Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }?)
    }

    /// Mounts the disk again after [`ImageDisk::stop`]. ext4 then replays its journal, as it does at a boot.
    pub(super) fn remount(&self) -> io::Result<()> {
        run(Command::new("umount").arg("-l").arg(&self.mounted.0))?;

        // A mount namespace that was created meanwhile keeps the stopped file system alive, and mounting the same file
        // would return that one.
        let copy = self.image.with_extension("new");
        run(Command::new("cp").arg("--sparse=always").arg(&self.image).arg(&copy))?;
        fs::rename(copy, &self.image)?;

        mount(&self.image, &self.mounted.0)
    }
}

/// Mounts an image, with a random interval between the commits of its journal. After a power cut, a file that was not
/// synced tends to have holes if the interval is short, and to be missing if it is long.
fn mount(image: &Path, path: &Path) -> io::Result<()> {
    let commit_s = if random().is_multiple_of(2) { 1 } else { 600 };
    let options = format!("loop,noinit_itable,commit={commit_s}");
    run(Command::new("mount").args(["-t", "ext4", "-o", &options]).arg(image).arg(path))
}

/// Runs a program. Its standard error becomes the message of a failure.
pub(super) fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}
