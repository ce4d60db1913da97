//! The controlling terminal. Only its foreground process group can read from it, and only that group gets Ctrl-C.

use std::{
    fs::File,
    io::{self, IsTerminal},
    sync::Once,
    time::Duration,
};

use nix::{
    sys::signal::{self as nix_signal, SigSet},
    unistd::getpgrp,
};
use quorate_platform::Process;
use rustix::{
    fs::{FileType, fstat},
    process::{Pid, Signal, kill_current_process_group},
    termios::{tcgetpgrp, tcsetpgrp},
};
use tokio::time::{sleep, timeout};

use super::descendants::{Descendants, names};
use crate::{
    note,
    signals::{Signals, die_of},
};

/// How often to look whether the command is stopped, or may have the terminal.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Every so many looks include the command's descendants, for which all processes must be listed.
const LOOKS_PER_LIST: u32 = 10;
/// How often a pipeline is resumed after Ctrl-Z. A pager restores the screen before it stops, and can miss the first time.
const RESUMES: u32 = 10;

pub(crate) struct Terminal(Option<File>);

impl Terminal {
    pub fn open() -> Terminal {
        Terminal(File::open("/dev/tty").ok())
    }

    /// Gives the terminal to the command whenever this process is in the foreground: at the start, and when the
    /// shell moves it there. If others in this process's group may need the terminal, it goes to whoever asks.
    pub(super) async fn lend(&self, job: &Descendants) -> ! {
        let (is_shared, mut asked_back) = (is_shared(), None);
        let (mut look, mut was_stopped, mut has_told) = (0, false, false);
        loop {
            look = (look + 1) % LOOKS_PER_LIST;
            let stopped = stopped(job, look == 0 && self.0.is_some());
            let asks = !job.is_stopped_on_purpose()
                && stopped.iter().any(|process| process.group == Some(job.group));
            // Listen first: once the command has the terminal, a request for it would stop this process.
            if asks && is_shared && asked_back.is_none() && self.is_own() {
                asked_back = Signals::of_terminal_access().ok();
            }
            if (asks || !is_shared) && own_group().is_some_and(|own| self.hand_over(own, job.group)) {
                job.signal_group(Signal::CONT);
            } else if look == 0 {
                if was_stopped && !stopped.is_empty() && !has_told {
                    has_told = true;
                    note(format_args!(
                        "{} is stopped, and the lock stays held. If it waits for the terminal, run it in the \
                         foreground (`fg`, `timeout --foreground`)",
                        names(&stopped)
                    ));
                }
                was_stopped = !stopped.is_empty();
            }
            let Some(signals) = &mut asked_back else {
                sleep(LOOK_INTERVAL).await;
                continue;
            };
            // The same signal has stopped the rest of this group, such as `less`.
            if timeout(LOOK_INTERVAL, signals.next_of_any()).await.is_ok() && self.take_from(job.group) {
                let _ = kill_current_process_group(Signal::CONT);
                sleep(LOOK_INTERVAL).await;
            }
        }
    }

    /// Takes the terminal back. Returns whether `group` had it.
    pub(super) fn take_from(&self, group: Pid) -> bool {
        own_group().is_some_and(|own| self.hand_over(group, own))
    }

    /// Whether Ctrl-C reaches this process.
    pub fn is_own(&self) -> bool {
        own_group().is_some_and(|own| self.of(own).is_some())
    }

    /// Returns the terminal if `group` is in its foreground.
    fn of(&self, group: Pid) -> Option<&File> {
        self.0.as_ref().filter(|terminal| tcgetpgrp(terminal) == Ok(group))
    }

    /// Makes `to` the foreground process group if `from` is in the foreground. Returns whether it did.
    fn hand_over(&self, from: Pid, to: Pid) -> bool {
        let Some(terminal) = self.of(from) else { return false };
        // A background process that calls `tcsetpgrp` gets SIGTTOU, unless it blocks the signal.
        let _ = SigSet::from(nix_signal::Signal::SIGTTOU).thread_block();
        tcsetpgrp(terminal, to).is_ok()
    }
}

/// Whether another process of this group may need the terminal. That is the case if standard output is a pipe
/// (`quorate lock … | less`), or if standard input is not a terminal, as when a script runs `quorate lock … &`.
fn is_shared() -> bool {
    let output = fstat(io::stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    !io::stdin().is_terminal() || output == Ok(FileType::Fifo)
}

/// Lists the command if it is stopped, and with `all` its stopped descendants too.
fn stopped(job: &Descendants, all: bool) -> Vec<Process> {
    job.exit_status();
    let command = || Process::find(job.group.as_raw_nonzero().get().cast_unsigned());
    let mut processes = if all { job.running() } else { command().into_iter().collect() };
    processes.retain(|process| process.is_stopped);
    processes
}

/// Keeps Ctrl-Z from stopping this process, which could then not renew its lock. A signal handler cannot be removed, so
/// this lasts until the process exits.
pub(super) fn withstand_ctrl_z() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let terminal = Terminal::open();
        if terminal.0.is_some()
            && let Ok(presses) = Signals::of(&[(Signal::TSTP, "SIGTSTP")])
        {
            tokio::spawn(resume_pipeline(terminal, presses));
        }
    });
}

/// Resumes the rest of this process's group after each Ctrl-Z, because a shell does not return to its prompt while one
/// process of a pipeline runs. If the shell has suspended a calling script and taken the terminal, `fg` resumes the group.
async fn resume_pipeline(terminal: Terminal, mut presses: Signals) {
    loop {
        presses.next_of_any().await;
        for _ in 0..RESUMES {
            sleep(LOOK_INTERVAL).await;
            if terminal.is_own() {
                let _ = kill_current_process_group(Signal::CONT);
            }
        }
        note("Ctrl-Z does not suspend a command under a lock");
    }
}

/// Ends this process by SIGINT. A shell goes on with its script after Ctrl-C unless it has received that signal, and
/// its child has died of it. `tell_caller` sends it to the shell, which gets none while the command has the terminal.
pub(crate) fn die_of_ctrl_c(tell_caller: bool) {
    if tell_caller {
        let _ = kill_current_process_group(Signal::INT);
    }
    die_of(Signal::INT);
}

/// Returns this process's group, or `None` if it was created outside the PID namespace, as happens with some
/// container runtimes. The kernel then reports group 0, which rustix's `getpgrp` does not expect, so this
/// function uses nix.
fn own_group() -> Option<Pid> {
    Pid::from_raw(getpgrp().as_raw())
}
