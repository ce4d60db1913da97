//! The controlling terminal. Only its foreground process group can read from it.

use std::{
    fs::File,
    io::{self, IsTerminal},
};

use nix::{
    sys::signal::{SigSet, Signal},
    unistd::getpgrp,
};
use rustix::{
    fs::{FileType, fstat},
    process::Pid,
    termios::{tcgetpgrp, tcsetpgrp},
};

/// The terminal, if this process may control it.
pub(crate) struct Terminal(Option<File>);

impl Terminal {
    /// Opens the terminal, unless another process in the same group may need it. That is the case if standard
    /// output is a pipe (`quorate lock … | less`), or if standard input is not a terminal, as when a script
    /// runs `quorate lock … &`.
    pub fn open() -> Terminal {
        let output = fstat(io::stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
        let is_free = io::stdin().is_terminal() && output != Ok(FileType::Fifo);
        Terminal(if is_free { File::open("/dev/tty").ok() } else { None })
    }

    /// Makes `to` the foreground process group if `from` is in the foreground. Returns whether it
    /// did.
    fn hand_over(&self, from: Pid, to: Pid) -> bool {
        let Some(terminal) = self.0.as_ref().filter(|terminal| tcgetpgrp(terminal) == Ok(from)) else {
            return false;
        };
        // A background process that calls `tcsetpgrp` gets SIGTTOU, unless it blocks the signal.
        let _ = SigSet::from(Signal::SIGTTOU).thread_block();
        tcsetpgrp(terminal, to).is_ok()
    }

    /// Moves `group` to the foreground if this process is in the foreground. Returns whether it did.
    pub fn give_to(&self, group: Pid) -> bool {
        own_group().is_some_and(|own| self.hand_over(own, group))
    }

    /// Takes the terminal back from `group`.
    pub fn take_from(&self, group: Pid) {
        let _ = own_group().is_some_and(|own| self.hand_over(group, own));
    }
}

/// Returns this process's group, or `None` if it was created outside the PID namespace, as happens with some
/// container runtimes. The kernel then reports group 0, which rustix's `getpgrp` does not expect, so this
/// function uses nix.
pub(super) fn own_group() -> Option<Pid> {
    Pid::from_raw(getpgrp().as_raw())
}
