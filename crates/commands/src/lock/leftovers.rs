//! Ends the processes that a command leaves running, while its lock is still held.
//!
//! Some leftovers are *output writers*, such as `gzip` in `tee >(gzip > FILE)`, which still have the end of
//! the command's output to write. Others, such as a forgotten background job, would never exit. The others
//! are ended first, because one of them may keep a writer's input open.

use std::{fmt::Write, time::Duration};

use quorate_platform::Process;
use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep, timeout};

use super::descendants::Descendants;
use crate::note;

/// The time between SIGTERM and SIGKILL.
const KILL_AFTER: Duration = Duration::from_secs(3);

/// Writers that keep working get at most this many grace periods, so that a runaway cannot hold the lock
/// forever.
const WRITER_PERIODS_MAX: u32 = 30;

/// A shorter wait is not reported, because cron mails whatever a job prints.
const QUIET_WAIT: Duration = Duration::from_secs(1);

/// The pause between two looks at the processes doubles from the first value to the second. Most writers exit
/// within milliseconds, and each look lists all processes.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The most processes that a message names.
const NAMES_MAX: usize = 5;

/// The processes of a command that has exited.
pub(crate) struct Leftovers<'a>(pub &'a Descendants);

impl Leftovers<'_> {
    /// Gives the processes `grace` to exit, and output writers more while they work. Then ends them.
    pub async fn finish(&self, grace: Duration) {
        let all = || self.0.running();
        let others = || self.0.except_writers();
        let quiet = grace.min(QUIET_WAIT);
        if exit_within(quiet, all).await {
            return;
        }
        if grace > quiet {
            note(format_args!(
                "the command has exited; keeping the lock while waiting for {}",
                names(&all())
            ));
        }
        if exit_within(grace - quiet, all).await {
            return;
        }
        end(others, "still running after --grace").await;
        let _ = timeout(grace.saturating_mul(WRITER_PERIODS_MAX), self.writers_rest(grace)).await;
        end(all, "still running after --grace, so the command's output may be incomplete").await;
    }

    /// Ends the processes without a grace period. `terminated` is a group that has had its SIGTERM: many
    /// programs take a second one as an order to skip their clean-up.
    pub async fn cut_short(&self, terminated: Option<Pid>, why: &str) {
        let mut running = self.0.running();
        running.retain(|process| terminated.is_none() || process.group != terminated);
        send(&running, Signal::TERM, why);
        kill_unless_exited(|| self.0.running()).await;
    }

    /// Kills the processes now.
    pub fn kill(&self, why: &str) {
        send(&self.0.running(), Signal::KILL, why);
    }

    /// Resolves when all processes have exited, or when none has done any work for `grace`.
    async fn writers_rest(&self, grace: Duration) {
        let (mut last_work, mut worked_at) = (Vec::new(), Instant::now());
        loop {
            let work: Vec<_> = self.0.running().iter().map(|process| (process.pid, process.work())).collect();
            if work.is_empty() || (work == last_work && worked_at.elapsed() >= grace) {
                return;
            }
            if work != last_work {
                (last_work, worked_at) = (work, Instant::now());
            }
            sleep(PAUSE_MAX).await;
        }
    }
}

/// Sends SIGTERM to the processes that `list` returns, and later SIGKILL.
async fn end(list: impl Fn() -> Vec<Process>, why: &str) {
    send(&list(), Signal::TERM, why);
    kill_unless_exited(list).await;
}

async fn kill_unless_exited(list: impl Fn() -> Vec<Process>) {
    if !exit_within(KILL_AFTER, &list).await {
        send(&list(), Signal::KILL, "still running after SIGTERM");
    }
}

/// Waits until `list` returns no process. Returns false if that takes longer than `time`.
async fn exit_within(time: Duration, list: impl Fn() -> Vec<Process>) -> bool {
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
    processes.iter().for_each(|process| process.signal(signal));
    if processes.iter().any(|process| !process.is_zombie) {
        let signal = if signal == Signal::KILL { "SIGKILL" } else { "SIGTERM" };
        note(format_args!("sent {signal} to what the command left running, {}: {why}", names(processes)));
    }
}

/// Lists processes for a message: `gzip (pid 7), tee (pid 8)`.
fn names(processes: &[Process]) -> String {
    let name = |process: &Process| format!("{} (pid {})", process.name, process.pid.as_raw_nonzero());
    let mut names = processes.iter().take(NAMES_MAX).map(name).collect::<Vec<_>>().join(", ");
    if processes.len() > NAMES_MAX {
        let _ = write!(names, " and {} more", processes.len() - NAMES_MAX);
    }
    names
}
