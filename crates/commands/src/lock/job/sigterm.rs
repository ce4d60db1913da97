//! Gives each process of a command one SIGTERM at most. Many programs take a second one as an order to skip their clean-up.
//!
//! Either the holder or its watchdog sends it, and either may be stopped at any moment. So each must first take a
//! [`Claim`]. The command's group and the processes outside it have one each, because the holder signals the group first,
//! and may fail before it comes to the others.

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    fs::File,
    io::{self, Read, Write},
    os::fd::OwnedFd,
};

use quorate_platform::{Process, descriptor_path};
use rustix::{
    io::{FdFlags, fcntl_setfd, ioctl_fionread},
    process::Signal,
};

use super::{
    descendants::{Descendants, Identity, identity},
    watchdog::group_watched_by,
};

pub(super) struct Sigterm {
    /// The right to signal the command's process group.
    pub group: Claim,
    /// The right to signal the processes outside that group.
    outside: Claim,
    /// The processes that have had their SIGTERM.
    sent: RefCell<HashSet<Identity>>,
}

impl Sigterm {
    pub fn new(group: Claim, outside: Claim) -> Sigterm {
        Sigterm { group, outside, sent: RefCell::default() }
    }

    /// Signals the command's process group, unless the other process has.
    pub fn send_to_group(&self, job: &Descendants) {
        if self.group.take() {
            job.signal_group(Signal::TERM);
        }
        job.signal_group(Signal::CONT);
    }

    /// Returns those of `processes` that are still to get their SIGTERM, which the caller must then send.
    pub fn due_for(&self, job: &Descendants, mut processes: Vec<Process>) -> Vec<Process> {
        // The command may run another `quorate lock`, which signals the group of its own command. Its watchdog ignores SIGTERM.
        let nested_groups: Vec<_> = job.running().iter().filter_map(group_watched_by).collect();
        processes.retain(|process| group_watched_by(process).is_none());
        processes.retain(|process| process.group.is_none_or(|group| !nested_groups.contains(&group)));

        processes.retain(|process| {
            let claim = if process.group == Some(job.group) { &self.group } else { &self.outside };
            claim.take() && self.sent.borrow_mut().insert(identity(process))
        });
        processes
    }
}

/// A right that only one of two processes can take: they share a pipe with a single byte, and one of them reads it.
pub(super) struct Claim {
    /// Has no writer, so a read never blocks.
    pipe: File,
    is_own: Cell<bool>,
}

impl Claim {
    /// Also returns a descriptor that the watchdog inherits.
    pub fn create() -> io::Result<(Claim, OwnedFd)> {
        let (reader, mut writer) = io::pipe()?;
        writer.write_all(&[1])?;

        let shared = OwnedFd::from(reader.try_clone()?);
        fcntl_setfd(&shared, FdFlags::empty())?;
        Ok((Claim::of(OwnedFd::from(reader).into()), shared))
    }

    pub fn inherit(descriptor: i32) -> io::Result<Claim> {
        File::open(descriptor_path(descriptor)).map(Claim::of)
    }

    fn of(pipe: File) -> Claim {
        Claim { pipe, is_own: Cell::new(false) }
    }

    /// Returns whether this process has the right. If so, the other one never will.
    pub fn take(&self) -> bool {
        if !self.is_own.get() {
            self.is_own.set((&self.pipe).read_exact(&mut [0]).is_ok());
        }
        self.is_own.get()
    }

    pub fn is_taken_by_other(&self) -> bool {
        !self.is_own.get() && ioctl_fionread(&self.pipe) == Ok(0)
    }
}
