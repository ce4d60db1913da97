//! Child processes of `lock`, `elect` and `watch`.
//!
//! A command under a lock runs in its own process group, along with its descendants. If the lock
//! cannot be renewed, the group gets SIGTERM, and then SIGKILL before the lease expires. If this process is
//! stopped or killed, the group's [supervisor](super::supervisor) sends these signals. The
//! processes that outlast the command are its [leftovers](super::leftovers).

use std::{
    convert::Infallible, future::Future, io, os::unix::process::ExitStatusExt, process::ExitStatus,
    time::Duration,
};

use futures::FutureExt;
use quorate_client::{Client, recipes::LockGuard};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    task::{JoinError, JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};

use super::{
    descendants::{self, Descendants},
    leftovers::Leftovers,
    supervisor::Supervised,
    terminal::Terminal,
};
use crate::{
    Failure,
    args::{HoldArgs, OutputForm},
    signals::Signals,
};

/// The command gets SIGTERM when the lock has `ttl / TERM_FRACTION` left.
const TERM_FRACTION: u32 = 4;
/// The command gets SIGKILL when the lock has `ttl / KILL_FRACTION` left.
pub(crate) const KILL_FRACTION: u32 = 16;
/// Leftovers get SIGKILL when the lock has `ttl / LEFTOVERS_KILL_FRACTION` left. That is earlier than for the
/// command, because they must be found first.
const LEFTOVERS_KILL_FRACTION: u32 = 8;
/// How often to check the lock's remaining time. A single long timer would not count time spent suspended.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How often to report to the supervisor.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Time between SIGTERM and SIGKILL when this process receives a signal.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

/// Sends SIGTERM to a child, and SIGKILL if it is still running when `give_up` resolves. Returns
/// its exit status.
pub(crate) async fn terminate<T>(
    exit: &mut JoinHandle<T>,
    send: impl Fn(Signal),
    give_up: impl Future<Output = ()>,
) -> Result<T, JoinError> {
    send(Signal::TERM);
    tokio::select! {
        exit = &mut *exit => return exit,
        () = give_up => send(Signal::KILL),
    }
    exit.await
}

/// The outcome of a command that ran under a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command exited with this code, either on its own or after this process received a signal.
    Code(u8),
    /// The command or its leftovers were terminated because the lock was about to expire.
    LockLost,
    /// The command was terminated because the service failed its health checks.
    Unhealthy,
}

/// A reason to end a command and its leftovers early.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interruption {
    LockExpiring,
    Unhealthy,
    Signal,
}

impl Interruption {
    /// Waits for a signal, or until less than 1/`fraction` of the lock's time to live remains.
    async fn next(guard: &LockGuard<Client>, fraction: u32, signals: &mut Signals) -> Interruption {
        tokio::select! {
            () = remaining_below(guard, fraction) => Interruption::LockExpiring,
            _ = signals.next() => Interruption::Signal,
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Interruption::LockExpiring => "the lock is being lost",
            Interruption::Unhealthy => "the service is unhealthy",
            Interruption::Signal => "interrupted by a signal",
        }
    }
}

/// Runs a command in its own process group while holding a lock, with the lock's key and fencing token in
/// its environment. Terminates the command if the lock is about to expire, or on a signal. When this function
/// returns, all processes started by the command have exited, except those that created their own session.
///
/// `monitor` can interrupt the command too. It is dropped as soon as the command exits or is to be terminated.
pub(crate) async fn run_locked(
    args: &HoldArgs,
    form: OutputForm,
    guard: &LockGuard<Client>,
    signals: &mut Signals,
    monitor: impl Future<Output = Interruption>,
) -> Result<Exit, Failure> {
    let failed = |why: io::Error| Failure::new(3, format!("cannot run a command under a lock: {why}"));
    let descendants = Descendants::adopt().map_err(failed)?;
    let supervised = Supervised::start(&args.command, form, guard).map_err(failed)?;
    let descendants = descendants.without_supervisor(supervised.supervisor());
    let descendants = descendants.of_command(supervised.group, &supervised.marker);
    let job = Job { group: supervised.group, descendants, guard, signals };
    let exit = tokio::select! {
        exit = job.run(args.grace, monitor) => exit,
        never = report(&supervised, guard) => match never {},
    };
    supervised.dismiss();
    exit.map_err(failed)
}

/// Keeps reporting the lock's remaining time to the supervisor.
async fn report(supervised: &Supervised, guard: &LockGuard<Client>) -> Infallible {
    loop {
        supervised.report(guard.remaining());
        sleep(REPORT_INTERVAL).await;
    }
}

/// A command that runs under a lock, and everything that it starts.
struct Job<'a> {
    group: Pid,
    descendants: Descendants,
    guard: &'a LockGuard<Client>,
    signals: &'a mut Signals,
}

impl Job<'_> {
    /// Waits for the command, and then for its leftovers.
    async fn run(mut self, grace: Duration, monitor: impl Future<Output = Interruption>) -> io::Result<Exit> {
        let (terminal, group) = (Terminal::open(), self.group);
        let (status, interruption) = tokio::select! {
            ended = self.wait_or_terminate(monitor) => ended,
            never = lend(&terminal, group) => match never {},
        };
        // From here on, Ctrl-C reaches this process, and ends the wait for the leftovers.
        terminal.take_from(group);
        let interruption = self.end_leftovers(interruption, grace).await;
        self.descendants.kill_all(group).await;
        match interruption {
            Some(Interruption::LockExpiring) => Ok(Exit::LockLost),
            Some(Interruption::Unhealthy) => Ok(Exit::Unhealthy),
            Some(Interruption::Signal) | None => Ok(Exit::Code(shell_exit_code(status?))),
        }
    }

    /// Waits for the command to exit. Terminates its group on an interruption.
    async fn wait_or_terminate(
        &mut self,
        monitor: impl Future<Output = Interruption>,
    ) -> (io::Result<ExitStatus>, Option<Interruption>) {
        let (group, guard) = (self.group, self.guard);
        let status = |exit: Result<_, JoinError>| exit.map_err(io::Error::other).flatten();
        let mut exit = spawn_blocking(move || descendants::wait_for(group));
        let interruption = tokio::select! {
            biased;
            interruption = monitor => interruption,
            exit = &mut exit => return (status(exit), None),
            interruption = Interruption::next(guard, TERM_FRACTION, self.signals) => interruption,
        };
        tracing::debug!("terminating the command: {}", interruption.reason());
        let grace = match interruption {
            Interruption::LockExpiring => guard.remaining().saturating_sub(guard.ttl() / KILL_FRACTION),
            Interruption::Unhealthy | Interruption::Signal => GRACE,
        };
        let give_up = timeout(grace, Interruption::next(guard, KILL_FRACTION, self.signals)).map(drop);
        let exit = terminate(&mut exit, |signal| send(group, signal), give_up).await;
        (status(exit), Some(interruption))
    }

    /// Lets the leftovers finish, unless the command was interrupted or an interruption arrives now. Returns
    /// that interruption.
    async fn end_leftovers(
        &mut self,
        earlier: Option<Interruption>,
        grace: Duration,
    ) -> Option<Interruption> {
        let leftovers = Leftovers(&self.descendants);
        let interruption = match earlier {
            Some(interruption) => interruption,
            None => tokio::select! {
                biased;
                () = leftovers.finish(grace) => return None,
                interruption = Interruption::next(self.guard, TERM_FRACTION, self.signals) => interruption,
            },
        };
        tokio::select! {
            biased;
            next = Interruption::next(self.guard, LEFTOVERS_KILL_FRACTION, self.signals) => {
                leftovers.kill(next.reason());
            }
            () = leftovers.cut_short(earlier.map(|_| self.group), interruption.reason()) => {}
        }
        Some(interruption)
    }
}

/// Gives the terminal to the command whenever this process is in the foreground: at the start, and when the
/// shell moves the job there. After each handover the command gets SIGCONT, in case it was stopped for
/// accessing the terminal.
async fn lend(terminal: &Terminal, group: Pid) -> Infallible {
    loop {
        if terminal.give_to(group) {
            send(group, Signal::CONT);
        }
        sleep(REPORT_INTERVAL).await;
    }
}

fn send(group: Pid, signal: Signal) {
    // Fails only if the group no longer exists.
    let _ = kill_process_group(group, signal);
}

/// Returns the exit code that a shell reports: 128 + N for a command killed by signal N.
pub(crate) fn shell_exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Resolves when the lock is so close to its expiry that the command must be terminated.
pub(crate) async fn expiring(guard: &LockGuard<Client>) {
    remaining_below(guard, TERM_FRACTION).await;
}

/// Resolves when less than 1/`fraction` of the lock's time to live remains.
async fn remaining_below(guard: &LockGuard<Client>, fraction: u32) {
    while guard.remaining() > guard.ttl() / fraction {
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_follow_the_shell_convention() {
        assert_eq!(shell_exit_code(ExitStatus::from_raw(7 << 8)), 7);
        assert_eq!(shell_exit_code(ExitStatus::from_raw(15)), 143);
        assert_eq!(shell_exit_code(ExitStatus::from_raw(0)), 0);
    }
}
