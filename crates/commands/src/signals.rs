//! Handles termination signals.

use std::{
    future::poll_fn,
    io,
    sync::{Arc, atomic::AtomicBool},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use quorate_platform::{OWN_TERMINATING_SIGNALS, is_signal_ignored};
use rustix::process::{Signal, getpid};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{sleep, timeout},
};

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

/// The default time between SIGTERM and SIGKILL for a child.
pub(crate) const GRACE: Duration = Duration::from_secs(10);

/// A signal and its name.
pub(crate) type Wanted = (Signal, &'static str);

/// The signals that programs take as an order to reload or to reopen their files.
const FORWARDABLE: [Wanted; 5] = [
    (Signal::HUP, "SIGHUP"),
    (Signal::QUIT, "SIGQUIT"),
    (Signal::USR1, "SIGUSR1"),
    (Signal::USR2, "SIGUSR2"),
    (Signal::WINCH, "SIGWINCH"),
];

/// Parses the name of a signal that can be passed on to a command, such as `HUP` or `SIGHUP`.
pub(crate) fn forwardable(text: &str) -> Result<Wanted, String> {
    let name = text.to_uppercase();
    let is_named = |(_, known): &Wanted| *known == name || known.strip_prefix("SIG") == Some(&name);
    FORWARDABLE.into_iter().find(is_named).ok_or_else(|| "expected HUP, QUIT, USR1, USR2 or WINCH".to_owned())
}

/// A signal listener. Once it is created, the signals that it handles no longer terminate the process.
pub struct Signals {
    received: Vec<(Wanted, unix::Signal)>,
    /// The signal that [`Signals::next`] has last returned, and when.
    last: Option<(&'static str, Instant)>,
}

impl Signals {
    /// Receives SIGTERM and SIGINT.
    pub fn new() -> io::Result<Signals> {
        Signals::receive(|signal| matches!(signal, Signal::TERM | Signal::INT))
    }

    /// Receives every catchable signal that would terminate the process, except for SIGHUP if the
    /// process was started with SIGHUP ignored, as under `nohup`.
    pub fn all() -> io::Result<Signals> {
        Signals::all_but(&[])
    }

    /// Like [`Signals::all`], but the signals in `others` do nothing unless another listener receives them.
    pub(crate) fn all_but(others: &[Wanted]) -> io::Result<Signals> {
        let hangup_ignored = is_signal_ignored(Signal::HUP);
        // The handlers stay installed after the listener is dropped.
        Signals::of(others)?;
        let is_other = |signal| others.iter().any(|(other, _)| *other == signal);
        Signals::receive(|signal| !is_other(signal) && (signal != Signal::HUP || !hangup_ignored))
    }

    /// Receives the signals that stop a process group if one of its processes uses the terminal from the background.
    pub(crate) fn of_terminal_access() -> io::Result<Signals> {
        Signals::of(&[(Signal::TTIN, "SIGTTIN"), (Signal::TTOU, "SIGTTOU")])
    }

    /// Receives the terminating signals for which `wanted` returns true.
    pub fn receive(wanted: impl Fn(Signal) -> bool) -> io::Result<Signals> {
        Signals::of(TERMINATING.iter().chain(OWN_TERMINATING_SIGNALS).filter(|(signal, _)| wanted(*signal)))
    }

    pub(crate) fn of<'a>(wanted: impl IntoIterator<Item = &'a Wanted>) -> io::Result<Signals> {
        let mut received: Vec<(Wanted, _)> = Vec::new();
        for &(signal, name) in wanted {
            if received.iter().all(|((other, _), _)| *other != signal) {
                received.push(((signal, name), unix::signal(SignalKind::from_raw(signal.as_raw()))?));
            }
        }
        Ok(Signals { received, last: None })
    }

    /// Returns a flag that is set as soon as one of these signals arrives. A listener learns of it only when the runtime
    /// next looks.
    pub(crate) fn arrival(&self) -> io::Result<Arc<AtomicBool>> {
        let flag = Arc::new(AtomicBool::new(false));
        for ((signal, _), _) in &self.received {
            signal_hook::flag::register(signal.as_raw(), flag.clone())?;
        }
        Ok(flag)
    }

    /// Waits for the next signal, even if it repeats the last one. Cancel-safe.
    pub(crate) async fn next_of_any(&mut self) -> Wanted {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Waits for the next signal, and returns its name. Skips signals that merely repeat the last
    /// one. Cancel-safe.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let (_, name) = self.next_of_any().await;
            if self.last.is_none_or(|(_, at)| at.elapsed() >= REPEAT_INTERVAL) {
                self.last = Some((name, Instant::now()));
                return name;
            }
        }
    }

    /// Runs `work` unless a signal arrives, or has been received before. The error is the name of that signal.
    pub(crate) async fn interrupt<T>(&mut self, work: impl Future<Output = T>) -> Result<T, &'static str> {
        if let Some((signal, _)) = self.last {
            return Err(signal);
        }

        tokio::select! {
            biased;
            signal = self.next() => Err(signal),
            output = work => Ok(output),
        }
    }

    /// Like [`Signals::interrupt`], but `work` may continue for `grace` after the first signal. If that signal arrives
    /// during the work, a second one ends it at once.
    pub(crate) async fn interrupt_after<T>(
        &mut self,
        grace: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let interrupted = async {
            if let Some((earlier, _)) = self.last {
                sleep(grace).await;
                return earlier;
            }
            let first = self.next().await;
            timeout(grace, self.next()).await.unwrap_or(first)
        };

        tokio::select! {
            biased;
            output = work => Ok(output),
            signal = interrupted => Err(signal),
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Wanted> {
        for (wanted, signal) in &mut self.received {
            if signal.poll_recv(cx).is_ready() {
                return Poll::Ready(*wanted);
            }
        }
        Poll::Pending
    }
}

/// Ends this process as if it had no handler for `signal`. Returns in the first process of a container, which no signal ends.
pub(crate) fn die_of(signal: Signal) {
    if !getpid().is_init() {
        let _ = signal_hook::low_level::emulate_default_handler(signal.as_raw());
    }
}

/// Makes a write beyond the file size limit (`ulimit -f`) return an error instead of killing the process.
pub fn survive_file_size_limit() -> io::Result<()> {
    // The handler stays installed after the listener is dropped.
    Signals::receive(|signal| signal == Signal::XFSZ).map(drop)
}
