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

const PREFIX: &str = "quorate-playground-";

/// Kills its own process group at the end of its input. The kernel sends SIGHUP to a group that is orphaned while
/// one of its processes is paused.
const KILLER: &str = "trap '' HUP INT TERM; read -r _; kill -s KILL 0";

/// Deletes a directory at the end of its input. A dying member can still create a file during the first attempt.
const SWEEPER: &str = r#"trap '' HUP INT TERM; read -r _; rm -rf -- "$1" || { sleep 1; rm -rf -- "$1"; }"#;

/// The members' directory and process group. Dropping it kills the group and deletes the directory.
pub struct Scratch {
    dir: PathBuf,
    killer: Child,
    sweeper: Child,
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
        let mut killer = shell(KILLER).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let killer_output = killer.stdout.take().map_or_else(Stdio::null, Stdio::from);
        let sweeper = shell(SWEEPER).arg(&dir).stdin(killer_output).stdout(Stdio::null()).spawn()?;
        Ok(Scratch { dir, killer, sweeper, _lock: lock })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The id of the process group that the members must join.
    pub fn group(&self) -> u32 {
        self.killer.id()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // `wait` closes the shell's input.
        let _ = self.killer.wait();
        let _ = self.sweeper.wait();
    }
}

/// Prepares a shell in a process group of its own, which the signals of a terminal do not reach.
fn shell(script: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script, "quorate-playground"]).stderr(Stdio::null()).process_group(0);
    shell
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
