//! Keeps a child process from holding the descriptors of its parent.

use std::{
    fs::{self, File},
    io,
    mem::ManuallyDrop,
    os::{
        fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
        unix::process::CommandExt,
    },
    process::Command,
};

use rustix::io::{FdFlags, dup2, fcntl_getfd, fcntl_setfd};

/// Lets a command inherit only its standard input, output and error. Otherwise a long-lived child would keep the
/// pipes and file locks of this process's caller open. Other children of this process are not affected.
#[expect(
    unsafe_code,
    reason = "an inherited descriptor has no owner, and only the child may change its flags"
)]
pub fn withhold_descriptors(command: &mut Command) -> &mut Command {
    // SAFETY: the number is not -1, and is only passed to `fcntl`, which reports a descriptor that has been closed.
    let borrow = |number| unsafe { BorrowedFd::borrow_raw(number) };
    let is_inherited =
        |number: &RawFd| fcntl_getfd(borrow(*number)).is_ok_and(|flags| !flags.contains(FdFlags::CLOEXEC));
    let inherited: Vec<RawFd> = beyond_standard_streams().filter(is_inherited).collect();
    if inherited.is_empty() {
        // Without a hook, the child starts without a copy of this process's page tables.
        return command;
    }
    let close_on_exec = move || {
        for number in &inherited {
            let _ = fcntl_setfd(borrow(*number), FdFlags::CLOEXEC);
        }
        Ok(())
    };
    // SAFETY: the hook neither allocates nor locks, and `fcntl` is async-signal-safe.
    unsafe { command.pre_exec(close_on_exec) }
}

/// In a forked child, lets go of each file and socket that `is_parents` selects. Its descriptor then leads to `/dev/null`,
/// because the value that owns the number still exists.
///
/// # Errors
/// A descriptor could not be replaced.
#[expect(unsafe_code, reason = "the owners of these descriptors are threads that exist only in the parent")]
pub fn let_go_after_fork(is_parents: impl Fn(BorrowedFd<'_>) -> bool) -> io::Result<()> {
    let null = File::open("/dev/null")?;
    for number in Vec::from_iter(beyond_standard_streams()) {
        // SAFETY: the value is never dropped, so it closes nothing. Only the listing's own descriptor has been closed
        // since it was listed, and `fcntl` reports that.
        let mut open = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(number) });
        if fcntl_getfd(&*open).is_ok() && is_parents(open.as_fd()) {
            dup2(&null, &mut open)?;
            fcntl_setfd(&*open, FdFlags::CLOEXEC)?;
        }
    }
    Ok(())
}

fn beyond_standard_streams() -> impl Iterator<Item = RawFd> {
    let entries = fs::read_dir("/dev/fd").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(|number| *number > 2)
}
