//! Child processes of `lock`, `elect` and `watch`.
//!
//! A command under a lock runs in its own process group, along with its descendants. If the lock
//! cannot be renewed, the group gets SIGTERM, and then SIGKILL before the lease expires. If this process is
//! stopped or killed, the group's [supervisor](super::supervisor) sends these signals.

use std::{
    convert::Infallible, ffi::OsString, future::Future, io, os::unix::process::ExitStatusExt,
    process::ExitStatus, time::Duration,
};

use quorate_client::{Client, recipes::LockGuard};
use rustix::process::{Signal, kill_process_group};
use tokio::{
    task::{JoinError, JoinHandle, spawn_blocking},
    time::{Instant, sleep, sleep_until},
};

use super::{
    Failure, args::OutputForm, descendants, signals::Signals, supervisor::Supervised, terminal::Terminal,
};

/// The command gets SIGTERM when the lock has `ttl / TERM_FRACTION` left.
const TERM_FRACTION: u32 = 4;
/// The command gets SIGKILL when the lock has `ttl / KILL_FRACTION` left.
pub(super) const KILL_FRACTION: u32 = 16;
/// How often to check the lock's remaining time. A single long timer would not count time spent suspended.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How often to report to the supervisor.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Time between SIGTERM and SIGKILL when this process receives a signal.
pub(super) const GRACE: Duration = Duration::from_secs(10);

/// Sends SIGTERM to a child, and SIGKILL if it is still running when `give_up` resolves. Returns
/// its exit status.
pub(super) async fn terminate<T>(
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
pub(super) enum Exit {
    /// The command exited with this code, either on its own or after this process received a signal.
    Code(u8),
    /// The command was terminated because the lock was about to expire.
    LockLost,
}

/// Runs a command in its own process group while holding a lock, with the lock's key and fencing token in
/// its environment. Terminates the command if the lock is about to expire, or on a signal. When this function
/// returns, all processes started by the command have exited, except those that created their own session.
pub(super) async fn run_locked(
    command: &[OsString],
    form: OutputForm,
    guard: &LockGuard<Client>,
    signals: &mut Signals,
) -> Result<Exit, Failure> {
    let failed = |why: io::Error| Failure::new(3, format!("cannot run a command under a lock: {why}"));
    let unrelated = descendants::adopt().map_err(failed)?;
    let supervised = Supervised::start(command, form, guard).map_err(failed)?;
    let group = supervised.group;
    // Fails only if the group no longer exists.
    let send = |signal| {
        let _ = kill_process_group(group, signal);
    };
    let terminal = Terminal::open();
    let mut exit = spawn_blocking(move || descendants::wait_for(group));
    let exit = tokio::select! {
        exit = wait_or_terminate(&mut exit, guard, signals, send) => exit,
        never = serve(&supervised, guard, &terminal, send) => match never {},
    };
    supervised.dismiss();
    descendants::kill_all(group, &unrelated).await;
    terminal.take_from(group);
    exit.map_err(failed)
}

/// Reports the lock's remaining time to the supervisor. Gives the terminal to the command whenever this
/// process is in the foreground: at the start, and when the shell moves the job there. After each handover
/// the command gets SIGCONT, in case it was stopped for accessing the terminal.
async fn serve(
    supervised: &Supervised,
    guard: &LockGuard<Client>,
    terminal: &Terminal,
    send: impl Fn(Signal),
) -> Infallible {
    loop {
        if terminal.give_to(supervised.group) {
            send(Signal::CONT);
        }
        supervised.report(guard.remaining());
        sleep(REPORT_INTERVAL).await;
    }
}

/// Waits for the command to exit. Terminates its group if the lock is about to expire, or on a signal.
async fn wait_or_terminate(
    exit: &mut JoinHandle<io::Result<ExitStatus>>,
    guard: &LockGuard<Client>,
    signals: &mut Signals,
    send: impl Fn(Signal),
) -> io::Result<Exit> {
    let exit_code = |exit: Result<io::Result<ExitStatus>, JoinError>| {
        exit.map_err(io::Error::other).flatten().map(|status| Exit::Code(shell_exit_code(status)))
    };
    let lock_lost = tokio::select! {
        exit = &mut *exit => return exit_code(exit),
        () = remaining_below(guard, TERM_FRACTION) => true,
        _ = signals.next() => false,
    };
    let grace = if lock_lost {
        tracing::debug!("terminating the command: the lock is about to expire");
        guard.remaining().saturating_sub(guard.ttl() / KILL_FRACTION)
    } else {
        GRACE
    };
    let deadline = Instant::now() + grace;
    let give_up = async {
        tokio::select! {
            () = sleep_until(deadline) => {}
            () = remaining_below(guard, KILL_FRACTION) => {}
            _ = signals.next() => {}
        }
    };
    let exit = terminate(exit, send, give_up).await;
    if lock_lost { Ok(Exit::LockLost) } else { exit_code(exit) }
}

/// Returns the exit code that a shell reports: 128 + N for a command killed by signal N.
fn shell_exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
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
