//! Flips a bit in a directory whose format is unknown, and flips it back.
//!
//! No file is truncated. A log without its end looks like a torn write, so even a correct server could not notice that.

use std::{
    fmt,
    fs::{self, File},
    io::{self, BufReader, Read},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use rand::{
    RngExt, SeedableRng,
    rngs::SmallRng,
    seq::{IndexedRandom, IteratorRandom},
};

/// Files are searched for data in blocks of this size.
const BLOCK_BYTES: usize = 4096;

/// This many bytes before a flipped bit must be unchanged too, or the server has rewritten that part of the file.
const CONTEXT_BYTES: usize = 32;

/// One flipped bit.
pub struct Flip {
    dir: PathBuf,
    /// The file, relative to `dir`.
    file: PathBuf,
    offset: u64,
    mask: u8,
    /// The bytes that end with the damaged one.
    context: Vec<u8>,
}

impl Flip {
    /// Flips a random bit of the data below `dir`. It spares zeros, because most are space that a server has only reserved.
    pub fn random(dir: &Path, seed: u64) -> io::Result<Flip> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let no_data = || io::Error::other("the server keeps no data in $TORTURE_DIR");

        let files = files(dir)?;
        let mut blocks = Vec::new();
        for file in &files {
            blocks.extend(used_blocks(file)?.into_iter().map(|(start, length)| (file, start, length)));
        }
        let &(path, start, _) =
            blocks.choose_weighted(&mut rng, |(_, _, length)| *length).map_err(|_| no_data())?;

        let file = open(path)?;
        let mut block = vec![0; BLOCK_BYTES];
        let length = file.read_at(&mut block, start)?;
        let at = (0..length).filter(|at| block[*at] != 0).choose(&mut rng).ok_or_else(no_data)?;

        let offset = start + at as u64;
        let mask = 1 << rng.random_range(0..8);
        block[at] ^= mask;
        file.write_all_at(&block[at..=at], offset)?;
        file.sync_data()?;

        let context = block[at.saturating_sub(CONTEXT_BYTES)..=at].to_vec();
        let file = path.strip_prefix(dir).unwrap_or(path).to_owned();
        Ok(Flip { dir: dir.to_owned(), file, offset, mask, context })
    }

    /// Undoes those flips that are still in their files, the latest first. Returns whether the latest was.
    pub fn undo_all(flips: &[Flip]) -> bool {
        let undone = Vec::from_iter(flips.iter().rev().map(|flip| flip.undo().unwrap_or(false)));
        undone.first() == Some(&true)
    }

    fn undo(&self) -> io::Result<bool> {
        let file = open(&self.dir.join(&self.file))?;
        let mut found = vec![0; self.context.len()];
        file.read_exact_at(&mut found, self.offset + 1 - self.context.len() as u64)?;
        if found != self.context {
            return Ok(false);
        }

        file.write_all_at(&[found[found.len() - 1] ^ self.mask], self.offset)?;
        file.sync_data()?;
        Ok(true)
    }
}

impl fmt::Display for Flip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one bit of byte {} is flipped in {}", self.offset, self.file.display())
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path)
}

/// Lists the writable files below `dir`. It leaves out links, which may lead to files that are not the server's.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                dirs.push(entry.path());
            } else if metadata.is_file() && metadata.nlink() == 1 && !metadata.permissions().readonly() {
                files.push(entry.path());
            }
        }
    }

    files.sort();
    Ok(files)
}

/// Returns the offset and length of each block that is not all zeros.
fn used_blocks(path: &Path) -> io::Result<Vec<(u64, usize)>> {
    let mut file = BufReader::new(File::open(path)?);
    let mut used = Vec::new();
    let mut block = Vec::with_capacity(BLOCK_BYTES);

    for start in (0..file.get_ref().metadata()?.len()).step_by(BLOCK_BYTES) {
        block.clear();
        file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
        if block[..] != [0; BLOCK_BYTES][..block.len()] {
            used.push((start, block.len()));
        }
    }
    Ok(used)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_flip_hits_the_servers_own_data_and_is_undone_without_losing_later_writes() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (log, theirs) = (dir.path().join("log"), outside.path().join("theirs"));
        fs::write(&theirs, [1; 100_000]).unwrap();
        symlink(outside.path(), dir.path().join("linked")).unwrap();
        fs::hard_link(&theirs, dir.path().join("shared")).unwrap();
        fs::write(dir.path().join("reserved"), [0; 100_000]).unwrap();
        assert!(Flip::random(dir.path(), 0).is_err());

        for seed in 0..20 {
            fs::write(&log, "first").unwrap();
            let flips = [Flip::random(dir.path(), seed).unwrap()];
            assert_ne!(fs::read(&log).unwrap(), b"first");

            open(&log).unwrap().write_all_at(b" second", 5).unwrap();
            assert!(Flip::undo_all(&flips));
            assert!(!Flip::undo_all(&flips));
            assert_eq!(fs::read(&log).unwrap(), b"first second");
        }
    }
}
