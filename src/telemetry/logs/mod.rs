//! Logging for the `quorate` binary. Logs go to standard error, as text or as JSON lines.
//!
//! Logging never fails and never blocks. If standard error is closed, full or not being read, log
//! lines are dropped. The number of dropped lines is logged once writing succeeds again.
//!
//! A program that embeds a node installs its own `tracing` subscriber instead.

mod journal;
mod lossy;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    env,
    fmt::Display,
    io::{self, IsTerminal, Write},
    panic,
    sync::OnceLock,
    thread,
    time::Duration,
};

use tracing::{Level, error, field::display};
use tracing_subscriber::{Registry, filter::Targets, fmt, prelude::*};

use self::{journal::Prioritized, lossy::LossyWriter};

/// Environment variable that sets the log filter, such as `info` or `quorate::raft=debug,warn`.
pub const FILTER_VARIABLE: &str = "QUORATE_LOG";

const FILTER_DEFAULT: &str = "info";

/// What the `info` filter expands to. It limits libraries to messages that matter to an operator.
/// openraft warns about each message to an unreachable member, several times a second;
/// `quorate status` shows the same information. openraft also logs a refused membership change as an error, although
/// the caller gets that refusal.
const FILTER_INFO: &str = "info,openraft=error,openraft::raft::api::management=off,h2=warn,hyper=warn,tonic=warn,tower=warn,sled=warn";

/// Maximum wait for the last log lines to be written.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum wait after a panic. It is shorter, because the waiting thread may be one that serves
/// clients.
const PANIC_FLUSH_TIME_MAX: Duration = Duration::from_millis(100);

/// The stderr writer, set when logging is initialized.
static LOG: OnceLock<LossyWriter> = OnceLock::new();

/// Format of log lines.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum LogFormat {
    /// Text, with colours on a terminal.
    Human,
    /// One JSON object per line.
    Json,
}

/// Sends log lines to standard error. Uses `filter`, falling back to the `QUORATE_LOG` variable and
/// then to `info`.
///
/// # Errors
/// Returns a one-line message if the filter is invalid or logging is already initialized.
pub fn init(format: LogFormat, filter: Option<&str>) -> Result<(), String> {
    let variable = env::var(FILTER_VARIABLE).ok().filter(|text| !text.is_empty());
    let filter = parse_filter(filter.or(variable.as_deref()).unwrap_or(FILTER_DEFAULT))?;
    let cannot = |error: &dyn Display| format!("cannot set up logging: {error}");
    let log = LossyWriter::start(io::stderr()).map_err(|error| cannot(&error))?;
    // By default, the layer reports its own errors to standard error, which can block or panic.
    let lines = fmt::layer().log_internal_errors(false);
    let lines = lines.with_writer(log.clone());
    let lines = match format {
        LogFormat::Human => lines.with_ansi(io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let installed = Registry::default().with(lines.with_filter(filter)).try_init();
    installed.map_err(|error| cannot(&error))?;
    LOG.get_or_init(|| log);
    Ok(())
}

/// Installs a hook that logs panics. The default hook writes to standard error directly, which can block.
pub fn log_panics() {
    panic::set_hook(Box::new(|panic| {
        let reason = panic.payload_as_str().unwrap_or("no message");
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| display(backtrace));
        let (thread, location) = (thread::current(), panic.location().map(display));
        error!(thread = thread.name(), location, reason, backtrace, "a thread panicked");
        if let Some(log) = LOG.get() {
            log.flush_within(PANIC_FLUSH_TIME_MAX);
        }
    }));
}

/// Waits up to a second for all log lines to be written. Call this before the process exits.
pub fn flush() {
    if let Some(log) = LOG.get() {
        log.flush_within(FLUSH_TIME_MAX);
    }
}

/// Prints a line to standard error, after all log lines. Errors are ignored: there is nowhere left to
/// report them.
pub fn print_error(line: &str) {
    flush();
    let out: &mut dyn Write = match LOG.get() {
        Some(log) => &mut log.clone(),
        None => &mut io::stderr(),
    };
    let _ = Prioritized { out, level: Level::ERROR }.write_all(format!("{line}\n").as_bytes());
}

/// Parses a filter such as `info`.
///
/// # Errors
/// Returns a one-line message.
pub fn parse_filter(text: &str) -> Result<Targets, String> {
    let filter = if text == FILTER_DEFAULT { FILTER_INFO } else { text };
    filter.parse::<Targets>().map_err(|error| format!("{text:?} is not a valid log filter: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_filter_is_quoted_in_the_error() {
        assert!(parse_filter("quorate::raft=debug,warn").is_ok());
        let quiet = parse_filter("info").expect("the default").to_string();
        assert!(quiet.contains("openraft=error"), "{quiet}");
        assert!(parse_filter("quorate=loud").is_err_and(|error| error.contains("quorate=loud")));
    }
}
