//! Keeps a command that root runs from leaving files that a member cannot use.
//!
//! Even a look at a data directory writes files, and they are private to their owner. So root creates them as the
//! user who owns the member's data. Unlike a `chown` at the end, that also holds if the command is killed.

use std::{
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::{self, Path},
};

use quorate_commands::{Failure, note};
use quorate_node::IDENTITY;
use rustix::process::getuid;

use super::args::Command;

/// Makes root act as the owner of the directory that `command` writes to. Must precede the start of any thread.
pub(super) fn adopt(command: &Command) -> Result<(), Failure> {
    if !getuid().is_root() {
        return Ok(());
    }
    // The command itself reports a configuration that cannot be loaded.
    match command {
        Command::Serve(args) if !args.print_config => {
            args.config.load().map_or(Ok(()), |config| act_as_owner(&config.data_dir, IDENTITY))
        }
        Command::Restore(args) => args
            .config
            .load()
            .map_or(Ok(()), |config| act_as_owner(&nearest_existing(&config.data_dir), IDENTITY)),
        Command::Recover { data_dir, .. }
        | Command::SetAside { data_dir }
        | Command::ResetRoot { data_dir } => act_as_owner(data_dir, IDENTITY),
        Command::Cluster(args) => act_as_owner(&args.dir, super::cluster::SETTINGS),
        _ => Ok(()),
    }
}

/// Acts as the owner of the file `marker`, which a directory has once it is in use, or else of the directory. The
/// two differ on a volume that is shared through a group.
fn act_as_owner(dir: &Path, marker: &str) -> Result<(), Failure> {
    let marker = fs::metadata(dir.join(marker));
    let is_in_use = marker.is_ok();
    let owned = marker.or_else(|_| fs::metadata(dir)).ok().filter(|found| !is_roots(found));
    let Some(owned) = owned else { return Ok(()) };
    let (user, dir) = (owned.uid(), dir.display());
    match quorate_platform::act_as(user, owned.gid()) {
        Ok(()) => note(format_args!("writing as user {user}, who owns {dir}")),
        Err(why) if is_in_use => {
            return Err(Failure::usage(format!(
                "{dir} belongs to user {user}, and root cannot write as that user ({why}): run this command with \
                 `sudo -u '#{user}'`"
            )));
        }
        Err(why) => {
            note(format_args!("{dir} belongs to user {user}, but its new files will be root's: {why}"))
        }
    }
    Ok(())
}

/// Tells root how to hand over a new data directory whose owner could not be guessed.
pub(super) fn note_if_roots(dir: &Path) {
    if fs::metadata(dir.join(IDENTITY)).is_ok_and(|found| is_roots(&found)) {
        let dir = dir.display();
        note(format_args!(
            "the data belongs to root: for a member of another user, run `chown -R USER: {dir}`"
        ));
    }
}

fn is_roots(file: &Metadata) -> bool {
    file.uid() == 0
}

/// Returns `dir`, or the directory in which it would be created.
fn nearest_existing(dir: &Path) -> path::PathBuf {
    let dir = path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(&dir).to_owned()
}
