//! Runs a command as in a container with a read-only root: its volumes are mount points, and it can write nowhere else.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::needs;

/// The script that confines a command. It takes the volumes, `--` and the command.
pub const CONFINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/support/confine.sh");

/// Needs the tools and the privileges for [`confined`], and reports a skip without them.
#[must_use]
pub fn can_confine() -> bool {
    let probe = "findmnt / && unshare --map-root-user --mount mount -o remount,bind,ro /";
    needs::probed("findmnt, unshare, and mounts in a user namespace", probe)
}

/// Returns `command` with the same variables and directory, confined to `volumes`. Creates those that are missing.
pub fn confined(command: &Command, volumes: &[PathBuf]) -> Command {
    for volume in volumes {
        fs::create_dir_all(volume).expect("a volume");
    }

    let mut outer = Command::new(CONFINE);
    outer.args(volumes).arg("--");
    outer.current_dir(command.get_current_dir().unwrap_or(Path::new(".")));
    wrap(outer, command)
}

/// Appends `command` to the arguments of `outer`, which also gets its variables, and an empty standard input.
pub fn wrap(mut outer: Command, command: &Command) -> Command {
    outer.arg(command.get_program()).args(command.get_args());
    outer.stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}
