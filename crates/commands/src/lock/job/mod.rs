//! The command that `lock` or `elect` runs, and everything that it starts.
//!
//! The command runs in its own process group. If the lock is being lost, the group gets SIGTERM, and then SIGKILL
//! before the lease expires. The other [`descendants`] follow as its [`leftovers`]. If this process is stopped or
//! killed, the [`watchdog`] sends these signals. [`terminal`] lends the terminal to the command.
//!
//! The lock counts as being lost after three quarters of `--ttl` without a renewal. If another user's process refuses
//! the signals, the holder reports that, and renews the lock until the process exits.

pub(super) mod descendants;
mod leftovers;
mod lock_watcher;
mod notices;
mod sigterm;
pub(super) mod terminal;
pub mod watchdog;

use std::{
    future::{Future, pending},
    io,
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use quorate_client::{Client, recipes::LockGuard};
use rustix::process::{Signal, kill_process};
use tokio::time::{Instant, sleep};

use self::{
    descendants::{Adoption, Descendants, names},
    leftovers::{KILL_AFTER, Leftovers, exit_within, report_refusals},
    sigterm::Sigterm,
    terminal::Terminal,
    watchdog::Watched,
};
use super::hold_end::{HoldEnd, Interruption, JobEnd};
use crate::{
    Failure,
    args::{GlobalArgs, HoldArgs},
    exit_code::INTERRUPTED,
    note,
    signals::{Signals, Wanted},
};

/// The command gets SIGTERM when the lock has `ttl / TERM_FRACTION` left.
const TERM_FRACTION: u32 = 4;
/// The command gets SIGKILL when the lock has `ttl / KILL_FRACTION` left.
const KILL_FRACTION: u32 = 16;
/// Leftovers get SIGKILL when the lock has `ttl / LEFTOVERS_KILL_FRACTION` left. That is earlier than for the
/// command, because they must be found first.
const LEFTOVERS_KILL_FRACTION: u32 = 8;
/// How often to check the lock's remaining time. A single long timer would not count time spent suspended.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How often to report to the watchdog.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The exit codes with which a shell reports that a signal has ended a program.
const SIGNAL_CODES: std::ops::Range<u8> = 129..160;

impl Interruption {
    fn reason(self) -> &'static str {
        match self {
            Interruption::LockExpiring => "the lock is being lost",
            Interruption::Unhealthy => "the service is unhealthy",
            Interruption::Signal => "interrupted by a signal",
        }
    }
}

/// Runs a command while holding a lock, with the lock's key and fencing token in its environment. Terminates the
/// command if the lock is being lost, or on a signal. When this function returns, all processes that the command
/// has started have exited, except for the daemons of a command that exited normally.
///
/// `monitor` can interrupt the command too. It is dropped as soon as the command exits or is to be terminated.
pub(super) async fn run_locked(
    args: &HoldArgs,
    global: &GlobalArgs,
    guard: &LockGuard<Client>,
    signals: &mut Signals,
    was_signalled: &AtomicBool,
    monitor: impl Future<Output = Interruption>,
) -> Result<HoldEnd, Failure> {
    let failed = |why: io::Error| Failure::other(format!("cannot run a command under a lock: {why}"));
    terminal::withstand_ctrl_z();
    let adoption = Adoption::begin().map_err(failed)?;
    let watched = Watched::start(args, global, guard).map_err(failed)?;
    let descendants = &adoption.without(watched.watchdog()).of_command(watched.group, &watched.marker);

    let mut job = Job {
        args,
        descendants,
        sigterm: &watched.sigterm,
        guard,
        signals,
        signal_count: 0,
        leftover_was_ended: false,
    };
    let (interruption, took_ctrl_c) = tokio::select! {
        biased;
        ended = job.run(monitor) => ended,
        never = report(&watched, guard) => match never {},
        never = forward(&args.forward_signal, descendants) => match never {},
    };

    // All facts are read here, when no process is left that could change them.
    let remaining = guard.remaining();
    let job = JobEnd {
        code: exit_code(descendants),
        holder_was_signalled: was_signalled.load(SeqCst),
        took_ctrl_c,
        leftover_was_ended: job.leftover_was_ended,
        watchdog_has_signalled: watched.sigterm.group.is_taken_by_other(),
        watchdog_notice: watched.notices.take(),
        safe_until: (!remaining.is_zero()).then(|| Instant::now() + remaining),
    };
    watched.dismiss();
    Ok(HoldEnd { interruption, job: Some(job), ..HoldEnd::default() })
}

/// Keeps reporting the lock's remaining time to the watchdog.
async fn report(watched: &Watched, guard: &LockGuard<Client>) -> ! {
    loop {
        watched.report(guard.remaining());
        sleep(REPORT_INTERVAL).await;
    }
}

/// Passes signals on to the command. The rest of its group does not get them, because a reload would end a
/// shell's children.
async fn forward(wanted: &[Wanted], job: &Descendants) -> ! {
    let Ok(mut signals) = Signals::of(wanted) else { pending().await };
    loop {
        let (signal, name) = signals.next_of_any().await;
        if job.exit_status().is_none()
            && let Err(why) = kill_process(job.group, signal)
        {
            note(format_args!("cannot pass {name} on to the command: {why}"));
        }
    }
}

struct Job<'a> {
    args: &'a HoldArgs,
    descendants: &'a Descendants,
    sigterm: &'a Sigterm,
    guard: &'a LockGuard<Client>,
    signals: &'a mut Signals,
    /// How many of `signals` have been taken.
    signal_count: u32,
    /// Whether a process had to be ended because it outlasted `--grace`.
    leftover_was_ended: bool,
}

/// An interruption of the command, and how long its processes may take to exit from then on.
#[derive(Clone, Copy)]
struct Termination {
    cause: Interruption,
    began: Instant,
    time: Duration,
}

impl Job<'_> {
    /// Waits for the command, and then for its leftovers. Returns why they were ended early, and whether Ctrl-C has ended the
    /// command.
    async fn run(&mut self, monitor: impl Future<Output = Interruption>) -> (Option<Interruption>, bool) {
        let (terminal, descendants) = (Terminal::open(), self.descendants);
        let termination = tokio::select! {
            termination = self.wait_or_terminate(monitor) => termination,
            never = terminal.lend(descendants) => match never {},
        };

        // From here on, Ctrl-C reaches this process, and ends the wait for the leftovers.
        let had_terminal = terminal.take_from(descendants.group);
        if termination.is_none() && !was_killed(descendants) && !self.args.no_daemons {
            tokio::select! {
                () = descendants.settle() => {}
                () = expiring(self.guard) => {}
            }
            descendants.spare_daemons();
        }

        let is_ctrl_c = termination.is_none() && had_terminal && exit_code(descendants) == INTERRUPTED;
        let interruption = self.end_leftovers(termination, is_ctrl_c).await;
        let has_outlived_lock = self.outlast_survivors().await;
        (if has_outlived_lock { Some(Interruption::LockExpiring) } else { interruption }, is_ctrl_c)
    }

    /// Waits for the command to exit. Terminates its group on an interruption.
    async fn wait_or_terminate(
        &mut self,
        monitor: impl Future<Output = Interruption>,
    ) -> Option<Termination> {
        let job = self.descendants;
        let cause = tokio::select! {
            biased;
            cause = monitor => cause,
            _ = job.command_exit() => {
                // While this process was paused, its watchdog may have ended the command to protect the lock.
                if !self.sigterm.group.is_taken_by_other() {
                    return None;
                }
                Interruption::LockExpiring
            }
            cause = self.interruption(TERM_FRACTION) => cause,
        };

        tracing::debug!("terminating the command: {}", cause.reason());
        Some(self.terminate(cause).await)
    }

    /// Sends SIGTERM to the command's group, and SIGKILL if the command does not exit in time.
    async fn terminate(&mut self, cause: Interruption) -> Termination {
        let (job, guard) = (self.descendants, self.guard);
        let time = match cause {
            Interruption::LockExpiring => {
                let left = guard.remaining().saturating_sub(guard.ttl() / KILL_FRACTION);
                self.args.kill_after.map_or(left, |time| time.min(left))
            }
            Interruption::Unhealthy | Interruption::Signal => self.args.time_to_exit(),
        };
        let mut termination = Termination { cause, began: Instant::now(), time };

        self.sigterm.send_to_group(job);
        let mut group = job.running();
        group.retain(|process| process.group == Some(job.group));
        report_refusals(&group);

        let why = tokio::select! {
            biased;
            _ = job.command_exit() => return termination,
            next = self.reason_to_kill(KILL_FRACTION) => {
                termination.time = Duration::ZERO;
                next.reason().to_owned()
            }
            () = sleep(time) => match cause {
                Interruption::LockExpiring => cause.reason().to_owned(),
                _ => format!("still running {} after SIGTERM (see --kill-after)", humantime::format_duration(time)),
            }
        };

        job.signal_group(Signal::KILL);
        if !group.iter().all(|process| process.refuses_signals()) {
            note(format_args!("sent SIGKILL to the command: {why}"));
        }
        termination
    }

    /// Lets the leftovers finish, unless the command was interrupted or an interruption arrives now. Returns
    /// that interruption.
    async fn end_leftovers(&mut self, earlier: Option<Termination>, is_ctrl_c: bool) -> Option<Interruption> {
        let (args, job) = (self.args, self.descendants);
        let leftovers = Leftovers { job, sigterm: self.sigterm };
        let finished = async {
            if is_ctrl_c {
                leftovers.pass_on_ctrl_c(args.time_to_exit()).await;
            }
            leftovers.finish(args.grace).await
        };
        let (cause, time) = match earlier {
            // Those outside of the group may get their SIGTERM only now, so they get some time even if the command took all.
            Some(Termination { cause, began, time }) => {
                (cause, time.saturating_sub(began.elapsed()).max(time.min(KILL_AFTER)))
            }
            None => tokio::select! {
                biased;
                was_ended = finished => {
                    self.leftover_was_ended = was_ended;
                    return None;
                }
                cause = self.interruption(TERM_FRACTION) => {
                    (cause, args.kill_after.unwrap_or(KILL_AFTER))
                }
            },
        };
        tokio::select! {
            biased;
            next = self.reason_to_kill(LEFTOVERS_KILL_FRACTION) => {
                leftovers.kill(next.reason());
            }
            () = leftovers.cut_short(earlier.map(|_| job.group), time, cause.reason()) => {}
        }
        Some(cause)
    }

    /// Waits for a signal, or until less than 1/`fraction` of the lock's time to live remains.
    async fn interruption(&mut self, fraction: u32) -> Interruption {
        tokio::select! {
            () = remaining_below(self.guard, fraction) => Interruption::LockExpiring,
            _ = self.signals.next() => {
                self.signal_count += 1;
                Interruption::Signal
            }
        }
    }

    /// Like [`Job::interruption`], but waits for a second signal. The first only asks for the stop that is under way.
    async fn reason_to_kill(&mut self, fraction: u32) -> Interruption {
        loop {
            let next = self.interruption(fraction).await;
            if next != Interruption::Signal || self.signal_count > 1 {
                return next;
            }
        }
    }

    /// Kills what is left, and keeps the lock for the processes that cannot be killed. Once the lock is lost, a signal
    /// ends that wait. Returns whether a process has outlived the lock.
    async fn outlast_survivors(&mut self) -> bool {
        let job = self.descendants;
        let survivors = job.kill_all().await;
        let all_exited =
            || async { tokio::join!(job.command_exit(), exit_within(Duration::MAX, || job.running())) };
        if !survivors.is_empty() && self.guard.is_held() {
            note(format_args!("cannot end {}; keeping the lock until it exits", names(&survivors)));
        }
        tokio::select! {
            biased;
            _ = all_exited() => return false,
            () = self.guard.lost().cancelled_owned() => {}
        }
        note(format_args!("the lock is lost, but {} still runs and cannot be ended", names(&job.running())));
        tokio::select! {
            _ = all_exited() => {}
            _ = self.signals.next() => {}
        }
        true
    }
}

/// Returns the command's exit code, or 255 while it runs.
fn exit_code(job: &Descendants) -> u8 {
    job.exit_status().map_or(u8::MAX, shell_exit_code)
}

/// Whether a signal has ended the command.
fn was_killed(job: &Descendants) -> bool {
    SIGNAL_CODES.contains(&exit_code(job))
}

/// Returns the exit code that a shell reports: 128 + N for a command killed by signal N.
pub(super) fn shell_exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Resolves when the lock is so close to its expiry that the command must be terminated.
pub(super) async fn expiring(guard: &LockGuard<Client>) {
    remaining_below(guard, TERM_FRACTION).await;
}

/// Resolves when less than 1/`fraction` of the lock's time to live remains.
async fn remaining_below(guard: &LockGuard<Client>, fraction: u32) {
    let lost = guard.lost();
    while !is_remaining_below(guard, fraction) {
        lost.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
    }
}

fn is_remaining_below(guard: &LockGuard<Client>, fraction: u32) -> bool {
    guard.remaining() <= guard.ttl() / fraction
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
