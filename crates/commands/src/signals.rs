//! Handles termination signals.

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use quorate_platform::{OWN_TERMINATING_SIGNALS, is_signal_ignored};
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// A signal that follows another within this interval is ignored, because a single interrupt may arrive
/// twice: from the terminal and from a process supervisor.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The signals that terminate a process by default on every system, excluding crash signals.
/// SIGPIPE is not listed, because Rust programs ignore it.
const TERMINATING: [(Signal, &str); 11] = [
    (Signal::TERM, "SIGTERM"),
    (Signal::INT, "SIGINT"),
    (Signal::HUP, "SIGHUP"),
    (Signal::QUIT, "SIGQUIT"),
    (Signal::USR1, "SIGUSR1"),
    (Signal::USR2, "SIGUSR2"),
    (Signal::ALARM, "SIGALRM"),
    (Signal::XCPU, "SIGXCPU"),
    (Signal::XFSZ, "SIGXFSZ"),
    (Signal::VTALARM, "SIGVTALRM"),
    (Signal::PROF, "SIGPROF"),
];

/// A signal listener. Once it is created, the signals that it handles no longer terminate the process.
pub struct Signals {
    received: Vec<(&'static str, unix::Signal)>,
    /// The time at which [`Signals::next`] last returned.
    last: Option<Instant>,
}

impl Signals {
    /// Receives SIGTERM and SIGINT.
    pub fn new() -> io::Result<Signals> {
        Signals::receive(|signal| matches!(signal, Signal::TERM | Signal::INT))
    }

    /// Receives every catchable signal that would terminate the process, except for SIGHUP if the
    /// process was started with SIGHUP ignored, as under `nohup`.
    pub fn all() -> io::Result<Signals> {
        let hangup_ignored = is_signal_ignored(Signal::HUP);
        Signals::receive(|signal| signal != Signal::HUP || !hangup_ignored)
    }

    /// Receives the terminating signals for which `wanted` returns true.
    pub fn receive(wanted: impl Fn(Signal) -> bool) -> io::Result<Signals> {
        let mut received = Vec::new();
        let terminating = TERMINATING.iter().chain(OWN_TERMINATING_SIGNALS);
        for &(signal, name) in terminating.filter(|(signal, _)| wanted(*signal)) {
            received.push((name, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        }
        Ok(Signals { received, last: None })
    }

    /// Waits for the next signal, and returns its name. Skips signals that merely repeat the last
    /// one. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = poll_fn(|cx| self.poll_next(cx)).await;
            if self.last.is_none_or(|last| last.elapsed() >= REPEAT_INTERVAL) {
                self.last = Some(Instant::now());
                return name;
            }
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<&'static str> {
        for (name, signal) in &mut self.received {
            if signal.poll_recv(cx).is_ready() {
                return Poll::Ready(name);
            }
        }
        Poll::Pending
    }
}

/// Makes a write beyond the file size limit (`ulimit -f`) return an error instead of killing the process.
pub fn survive_file_size_limit() -> io::Result<()> {
    // The handler stays installed after the listener is dropped.
    Signals::receive(|signal| signal == Signal::XFSZ).map(drop)
}
