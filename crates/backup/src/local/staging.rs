//! Writes a file that appears under its name only once it is complete.
//!
//! Where possible, the file has no name until then, so even a killed process leaves nothing behind.
//! Elsewhere it is called `NAME.RANDOM.unfinished`.

use std::{
    fs::{self, File},
    io::{self, Seek},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_platform::descriptor_path;
use rustix::fs::{AtFlags, CWD, linkat};

use super::{delete_if_abandoned, names, parent, private, sync, sync_directory};

const UNFINISHED: &str = ".unfinished";

/// The longest name that leaves room for the suffix of an unfinished file.
const NAME_BYTES_MAX: usize = 255 - ".01234567".len() - UNFINISHED.len();

/// An unfinished file that has not been modified for this long belongs to a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// A file in the making. Dropping it before [`Staging::publish`] removes the file.
pub struct Staging {
    target: PathBuf,
    /// The temporary name, while the file has one.
    temporary: Option<PathBuf>,
}

impl Staging {
    /// Creates a private file that will replace `target`, and its directory if necessary.
    pub fn begin(target: PathBuf) -> io::Result<(Staging, File)> {
        private::create_directory(parent(&target))?;
        delete_abandoned(&target);
        let mut staging = Staging { target, temporary: None };
        let anonymous = private::create_anonymous_file(parent(&staging.target));
        let file = anonymous.or_else(|_| staging.name(private::create_file))?;
        Ok((staging, file))
    }

    /// Syncs the file, and gives it its name.
    pub fn publish(mut self, file: Arc<File>) -> io::Result<()> {
        sync(&file)?;
        // A link cannot replace a file, so an anonymous file first gets a temporary name.
        if self.temporary.is_none() && self.name(|path| link(&file, path)).is_err() {
            copy(&file, self.name(private::create_file)?)?;
        }
        // Some shares cannot rename an open file.
        drop(file);
        if let Some(temporary) = &self.temporary {
            fs::rename(temporary, &self.target)?;
        }
        self.temporary = None;
        sync_directory(parent(&self.target))
    }

    /// Chooses the temporary name, and has `create` make a file of that name.
    fn name<T>(&mut self, create: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let is_long = self.target.file_name().is_some_and(|name| name.len() > NAME_BYTES_MAX);
        let stem = if is_long { self.target.with_file_name("backup") } else { self.target.clone() };
        let path = stem.with_added_extension(format!("{:08x}{UNFINISHED}", rand::random::<u32>()));
        let created = create(&path)?;
        self.temporary = Some(path);
        Ok(created)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _ = fs::remove_file(temporary);
        }
    }
}

fn link(anonymous: &File, path: &Path) -> io::Result<()> {
    Ok(linkat(CWD, descriptor_path(anonymous.as_raw_fd()), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

fn copy(mut from: &File, mut to: File) -> io::Result<()> {
    from.rewind()?;
    io::copy(&mut from, &mut to)?;
    sync(&to)
}

/// If `name` is that of an unfinished file, returns the name that the file would have been given.
pub fn unfinished_target(name: &str) -> Option<&str> {
    let (target, random) = name.strip_suffix(UNFINISHED)?.rsplit_once('.')?;
    (random.len() == 8 && random.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(target)
}

/// Deletes what killed attempts to write `target` have left behind. A failure only wastes space.
fn delete_abandoned(target: &Path) {
    let Some(own) = target.file_name().and_then(|name| name.to_str()) else { return };
    for name in names(parent(target), own).unwrap_or_default() {
        if unfinished_target(&name) == Some(own) {
            let _ = delete_if_abandoned(&target.with_file_name(name), ABANDONED_AFTER);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, time::SystemTime};

    use super::*;

    /// Begins a file as on a share that has no anonymous files.
    fn begin_named(target: &Path) -> io::Result<(Staging, File)> {
        let mut staging = Staging { target: target.to_owned(), temporary: None };
        let mut file = staging.name(private::create_file)?;
        file.write_all(b"new")?;
        Ok((staging, file))
    }

    #[test]
    fn a_file_with_a_temporary_name_is_published_or_removed() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let longest = "x".repeat(255);
        let target = dir.path().join(&longest);
        fs::write(&target, "old")?;
        drop(begin_named(&target)?);
        assert_eq!(names(dir.path(), "")?, [&*longest]);
        assert_eq!(fs::read_to_string(&target)?, "old");
        let (staging, file) = begin_named(&target)?;
        staging.publish(file.into())?;
        assert_eq!(names(dir.path(), "")?, [&*longest]);
        assert_eq!(fs::read_to_string(&target)?, "new");
        Ok(())
    }

    #[test]
    fn only_abandoned_files_of_the_same_target_are_deleted() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let long_ago = SystemTime::now() - 2 * ABANDONED_AFTER;
        for name in ["a.0123abcd.unfinished", "a.b.0123abcd.unfinished", "a.mine.unfinished"] {
            File::create(dir.path().join(name))?.set_modified(long_ago)?;
        }
        File::create(dir.path().join("a.ffffffff.unfinished"))?;
        drop(Staging::begin(dir.path().join("a"))?);
        let mut left = names(dir.path(), "")?;
        left.sort();
        assert_eq!(left, ["a.b.0123abcd.unfinished", "a.ffffffff.unfinished", "a.mine.unfinished"]);
        Ok(())
    }
}
