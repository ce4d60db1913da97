//! Ends the processes that a command leaves running, while its lock is still held.
//!
//! Some leftovers are *output writers*, such as `gzip` in `tee >(gzip > FILE)`, which still have the end of
//! the command's output to write. Others, such as a forgotten background job, would never exit. The others
//! are ended first, because one of them may keep a writer's input open.

use std::time::Duration;

use quorate_platform::Process;
use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep, timeout};

use super::{
    descendants::{Descendants, names},
    sigterm::Sigterm,
};
use crate::note;

/// The time between SIGTERM and SIGKILL.
pub(super) const KILL_AFTER: Duration = Duration::from_secs(3);

/// Writers that keep working get at most this many grace periods, so that a runaway cannot hold the lock
/// forever.
const WRITER_PERIODS_MAX: u32 = 30;

/// The time after which a wait for leftover processes is reported. A shorter one is not, because cron mails whatever a
/// job prints.
const QUIET_WAIT: Duration = Duration::from_secs(1);

/// The pause between two looks at the processes doubles from the first value to the second. Most writers exit
/// within milliseconds, and each look lists all processes.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The processes of a command that has exited.
pub(super) struct Leftovers<'a> {
    pub job: &'a Descendants,
    pub sigterm: &'a Sigterm,
}

impl Leftovers<'_> {
    /// Gives the processes `grace` to exit, and output writers more while they work. Then ends them, and returns
    /// whether any had to be ended.
    pub async fn finish(&self, grace: Duration) -> bool {
        let all = || self.job.running();
        let others = || self.job.except_writers();
        let quiet = grace.min(QUIET_WAIT);
        if exit_within(quiet, all).await {
            return false;
        }
        if grace > quiet {
            note(format_args!(
                "the command has exited; keeping the lock while waiting for {}",
                names(&all())
            ));
        }
        if exit_within(grace - quiet, all).await {
            return false;
        }
        self.job.admit_no_more_daemons();
        let ended_others = self.end(others, "still running after --grace").await;
        let _ = timeout(grace.saturating_mul(WRITER_PERIODS_MAX), self.writers_rest(grace)).await;
        let ended_writers =
            self.end(all, "still running after --grace, so the command's output may be incomplete").await;
        ended_others || ended_writers
    }

    /// Sends SIGTERM now, and SIGKILL after `time`. `terminated` is a group that has had its SIGTERM.
    pub async fn cut_short(&self, terminated: Option<Pid>, time: Duration, why: &str) {
        self.job.admit_no_more_daemons();
        let mut running = self.job.running();
        running.retain(|process| terminated.is_none() || process.group != terminated);
        self.terminate(running, why);
        kill_unless_exited(time, || self.job.running()).await;
    }

    /// Sends SIGTERM to the processes that Ctrl-C has missed, and SIGKILL after `time`. Those that it has reached may be
    /// cleaning up, and output writers end with their input.
    pub async fn pass_on_ctrl_c(&self, time: Duration) {
        let missed = || {
            let mut processes = self.job.except_writers();
            processes.retain(|process| process.group != Some(self.job.group) || process.ignores(Signal::INT));
            processes
        };
        self.terminate(missed(), "interrupted by Ctrl-C");
        kill_unless_exited(time, missed).await;
    }

    /// Kills the processes now.
    pub fn kill(&self, why: &str) {
        self.job.admit_no_more_daemons();
        send(&self.job.running(), Signal::KILL, why);
    }

    /// Resolves when all processes have exited, or when none has done any work for `grace`.
    async fn writers_rest(&self, grace: Duration) {
        let (mut last_work, mut worked_at) = (Vec::new(), Instant::now());
        loop {
            let work: Vec<_> =
                self.job.running().iter().map(|process| (process.pid, process.work())).collect();
            if work.is_empty() || (work == last_work && worked_at.elapsed() >= grace) {
                return;
            }
            if work != last_work {
                (last_work, worked_at) = (work, Instant::now());
            }
            sleep(PAUSE_MAX).await;
        }
    }

    /// Sends SIGTERM to the processes that `list` returns, and later SIGKILL. Returns whether any was still running.
    async fn end(&self, list: impl Fn() -> Vec<Process>, why: &str) -> bool {
        let processes = list();
        let was_running = processes.iter().any(|process| !process.is_zombie);

        self.terminate(processes, why);
        kill_unless_exited(KILL_AFTER, list).await;
        was_running
    }

    fn terminate(&self, processes: Vec<Process>, why: &str) {
        send(&self.sigterm.due_for(self.job, processes), Signal::TERM, why);
    }
}

async fn kill_unless_exited(time: Duration, list: impl Fn() -> Vec<Process>) {
    if !exit_within(time, &list).await {
        send(&list(), Signal::KILL, "still running after SIGTERM");
    }
}

/// Waits until `list` returns no process. Returns false if that takes longer than `time`.
pub(super) async fn exit_within(time: Duration, list: impl Fn() -> Vec<Process>) -> bool {
    let exited = async {
        let mut pause = PAUSE_MIN;
        while !list().is_empty() {
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    };
    timeout(time, exited).await.is_ok()
}

/// Signals the processes, and then says so: printing can block.
fn send(processes: &[Process], signal: Signal, why: &str) {
    for process in processes {
        process.signal(signal);
        process.signal(Signal::CONT);
    }
    let living = processes.iter().filter(|process| !process.is_zombie).cloned();
    let (refusing, reached): (Vec<_>, Vec<_>) = living.partition(Process::refuses_signals);
    if !reached.is_empty() {
        let signal = if signal == Signal::KILL { "SIGKILL" } else { "SIGTERM" };
        note(format_args!("sent {signal} to what the command left running, {}: {why}", names(&reached)));
    }
    if signal == Signal::TERM {
        report_refusals(&refusing);
    }
}

/// Names the processes that this one may not signal, if there are any.
pub(super) fn report_refusals(processes: &[Process]) {
    let refuses = |process: &&Process| !process.is_zombie && process.refuses_signals();
    let refusing: Vec<_> = processes.iter().filter(refuses).cloned().collect();
    if !refusing.is_empty() {
        note(format_args!("cannot send a signal to {}: it runs as another user", names(&refusing)));
    }
}
