//! A directory and a process group that end with this process, even if it is killed with SIGKILL.
//!
//! A killed process runs no code, but the kernel closes its pipes. Two shells wait for that: the first leads the
//! members' process group and kills it, and the second then deletes the directory. If the shells die as well, as
//! in a power cut, the next playground deletes the directory, because it is no longer locked.

use std::{
    env,
    fs::{self, DirBuilder, File},
    io,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use quorate_commands::launcher::Group;

const PREFIX: &str = "quorate-playground-";

/// Deletes a directory at the end of its input. A dying member can still create a file during the first attempt.
const SWEEPER: &str = r#"trap '' HUP INT TERM; read -r _; rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }"#;

/// The members' directory and process group. Dropping it kills the group and deletes the directory.
pub struct Scratch {
    dir: PathBuf,
    // The fields are dropped in this order, because the sweeper waits for the end of the group.
    group: Group,
    _sweeper: Sweeper,
    _lock: File,
}

impl Scratch {
    /// Creates a directory among the system's temporary files, and deletes those that other playgrounds have left.
    pub fn create() -> io::Result<Scratch> {
        Scratch::create_in(&env::temp_dir())
    }

    fn create_in(parent: &Path) -> io::Result<Scratch> {
        let dir = parent.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&dir)?;
        let lock = File::open(&dir)?;
        lock.lock()?;
        delete_abandoned(parent, lock.metadata()?.uid());

        let mut group = Group::create()?;
        let sweeper = Sweeper::start(&dir, &mut group)?;
        Ok(Scratch { dir, group, _sweeper: sweeper, _lock: lock })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The id of the process group that the members must join.
    pub fn group(&self) -> u32 {
        self.group.id()
    }
}

/// The shell that deletes a directory after a group has been killed. Dropping it waits for that.
struct Sweeper(Child);

impl Sweeper {
    fn start(dir: &Path, group: &mut Group) -> io::Result<Sweeper> {
        let lifeline = group.take_lifeline().expect("a group has one sweeper");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SWEEPER, "quorate-playground"]).arg(dir);
        shell.stdin(lifeline).stdout(Stdio::null()).stderr(Stdio::null());

        // The signals of a terminal do not reach a process group of its own.
        shell.process_group(0).spawn().map(Sweeper)
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        let _ = self.0.wait();
    }
}

fn delete_abandoned(parent: &Path, user: u32) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_str().is_some_and(is_scratch_name)
            && entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user);
        // An empty directory may belong to a playground that is about to lock it.
        let is_used = is_ours && entry.path().join("node-1").exists();
        if is_used && File::open(entry.path()).is_ok_and(|dir| dir.try_lock().is_ok()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn is_scratch_name(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|id| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_playground_deletes_abandoned_directories_and_no_others() {
        let parent = Scratch::create().unwrap();
        let running = Scratch::create_in(parent.dir()).unwrap();
        let abandoned = parent.dir().join("quorate-playground-0123456789abcdef");
        let foreign = parent.dir().join("quorate-playground-notes");
        for dir in [running.dir(), &abandoned, &foreign] {
            fs::create_dir_all(dir.join("node-1")).unwrap();
        }
        let new = Scratch::create_in(parent.dir()).unwrap();
        assert_eq!([running.dir(), &abandoned, &foreign].map(Path::exists), [true, false, true]);

        let dir = new.dir().to_owned();
        drop(new);
        assert!(!dir.exists());
    }
}
