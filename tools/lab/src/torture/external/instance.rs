//! One process of the user's program, with the processes that it starts.

use std::{
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    pin::pin,
    process::Command,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_commands::launcher::{Group, Process};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe,
    time::{Instant, sleep, timeout},
};

use super::protocol::{Answer, Request};
use crate::torture::quote::{last_words, printable, text};

/// The longest line that is read. Answers are short, so a longer line breaks the protocol.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// The step in which the wait for an answer is measured. A stall of the whole machine counts as one step.
const TICK: Duration = Duration::from_millis(100);
/// After this time without an answer, a process may be hanging.
const OVERDUE: Duration = Duration::from_secs(1);
/// The pause before `start` is sent again.
const START_INTERVAL: Duration = Duration::from_millis(200);
/// How long a process has to exit once its input or output is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request has no answer.
pub enum NoAnswer {
    /// The run has killed the client.
    Killed,
    /// The client has crashed, hangs, or has printed something else. Contains the message for the user.
    Breach(String),
    /// The client has not become ready, which violates nothing.
    FailedStart(String),
}

/// The part of an [`Instance`] that the nemesis shares. Dropping it kills the processes.
pub struct Control {
    pub number: usize,
    pub group: Group,
    pub process: Process,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    pub paused_until: Option<Instant>,
    /// How often the process has been paused or resumed.
    pub interruptions: u64,
    pub is_killed: bool,
    /// The lock that the client holds, and its token.
    pub lock: Option<(String, u64)>,
    /// When the answer to the open request becomes overdue.
    pub due: Option<Instant>,
}

pub struct Instance {
    pub control: Arc<Control>,
    input: pipe::Sender,
    output: BufReader<pipe::Receiver>,
    log: PathBuf,
    requests: u64,
    /// The number of lines of output so far.
    lines: u64,
}

impl Instance {
    /// Starts the command, with its standard error in the log in `dir`.
    pub fn start(number: usize, mut command: Command, dir: &Path) -> io::Result<Instance> {
        let (stdin, input) = io::pipe()?;
        let (output, stdout) = io::pipe()?;

        // The process gets a group of its own, so that a signal also reaches the processes that its shell starts.
        let group = Group::create()?;
        command.stdin(stdin).stdout(stdout).process_group(group.id().cast_signed());
        let process = Process::start_connected(command, dir)?;

        Ok(Instance {
            control: Arc::new(Control { number, group, process, state: Mutex::default() }),
            input: pipe::Sender::from_owned_fd(input.into())?,
            output: BufReader::new(pipe::Receiver::from_owned_fd(output.into())?),
            log: dir.join("log"),
            requests: 0,
            lines: 0,
        })
    }

    /// Repeats `start` until the client answers with `ok`. It may be waiting for the store.
    pub async fn greet(&mut self, patience: Duration) -> Result<(), NoAnswer> {
        let deadline = Instant::now() + patience;
        loop {
            let answer = self.ask(&Request::Start, patience).await.map_err(|failure| match failure {
                NoAnswer::Breach(why) => NoAnswer::FailedStart(why),
                other => other,
            })?;
            if answer.is_ok() {
                return Ok(());
            }

            if Instant::now() >= deadline {
                let (number, error) = (self.control.number, answer.error());
                return Err(NoAnswer::FailedStart(format!(
                    "client {number} still failed to start after {patience:?}: {error}. It must connect to \
                     QUORATE_ENDPOINTS. If the store needs longer, raise --client-timeout"
                )));
            }
            sleep(START_INTERVAL).await;
        }
    }

    /// Sends a request, and waits for its answer. Time in which the process is paused does not count.
    pub async fn ask(&mut self, request: &Request<'_>, patience: Duration) -> Result<Answer, NoAnswer> {
        self.requests += 1;
        let id = self.requests;
        let control = self.control.clone();
        let limit = patience + request.wait();
        let sent = request.line(id);
        let asked = format!("line {id} of its input, {sent}");

        // The nemesis spares a client whose answer is overdue, because a fault would hide that it hangs.
        control.state.lock().due = Some(Instant::now() + request.wait() + OVERDUE);
        let line = control.within(limit, self.exchange(&sent)).await;
        control.state.lock().due = None;

        let what = match line {
            Some(Some(line)) => match parse(&line, id, request) {
                Ok(answer) => return Ok(answer),
                Err(why) => format!(
                    "printed `{}` in line {} of its output: {why}. It had to answer {asked}",
                    printable(&text(&line)),
                    self.lines
                ),
            },
            None if control.process.is_alive() && matches!(request, Request::Start) => {
                return Err(NoAnswer::FailedStart(format!(
                    "client {} did not start within {limit:?}: compile it first, flush each line, or raise --client-timeout",
                    control.number
                )));
            }
            None if control.process.is_alive() => format!(
                "did not answer {asked}, within {limit:?}: flush each line, give each call a deadline, or raise \
                 --client-timeout"
            ),
            _ => format!("{} before it answered {asked}{}", control.end().await, last_words(&self.log)),
        };
        Err(control.blame(&what, &self.log))
    }

    /// Sends a line, and returns the next line that is not empty. Returns `None` at the end of the output.
    async fn exchange(&mut self, request: &str) -> Option<Vec<u8>> {
        // If the process has exited, its output says more than this error.
        let _ = self.input.write_all(format!("{request}\n").as_bytes()).await;

        loop {
            let mut line = Vec::new();
            let read = (&mut self.output).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await;
            read.ok().filter(|bytes| *bytes > 0)?;
            self.lines += 1;

            if !text(&line).is_empty() {
                return Some(line);
            }

            // A flood of empty lines must not keep the caller's timeout from firing.
            tokio::task::yield_now().await;
        }
    }

    /// Closes the input, and gives the process a moment to exit. Fails if it exits with an error.
    pub async fn finish(self) -> Result<(), NoAnswer> {
        drop(self.input);
        let end = self.control.end().await;
        match self.control.process.ended() {
            Some(status) if !status.success() => Err(self.control.blame(
                &format!("{end} after line {} of its input, which was the last", self.requests),
                &self.log,
            )),
            _ => Ok(()),
        }
    }
}

impl Control {
    /// Reports `what` the process has done, unless the run has killed it.
    fn blame(&self, what: &str, log: &Path) -> NoAnswer {
        if self.state.lock().is_killed {
            return NoAnswer::Killed;
        }
        NoAnswer::Breach(format!("client {} {what}; see {}", self.number, log.display()))
    }

    /// Waits for `work`. Returns `None` once the process has exited, or has been awake for `limit`.
    async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut awake = Duration::ZERO;
        let mut was_alive = true;

        loop {
            match timeout(TICK, &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if awake >= limit || !was_alive => return None,
                Err(_) if self.state.lock().paused_until.is_none() => awake += TICK,
                Err(_) => {}
            }

            // A process that has exited gets one more tick, because its last answer may still be in the pipe.
            was_alive = self.process.is_alive();
        }
    }

    /// Waits briefly for the process to exit, and describes what it has done.
    async fn end(&self) -> String {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.process.is_alive() && Instant::now() < deadline {
            sleep(TICK).await;
        }
        self.process.ended().map_or("closed its output".into(), |status| format!("ended ({status})"))
    }
}

fn parse(line: &[u8], id: u64, request: &Request) -> Result<Answer, String> {
    if line.len() as u64 == LINE_BYTES_MAX {
        return Err(format!("a line must be shorter than {} KiB", LINE_BYTES_MAX >> 10));
    }
    if line.contains(&0) {
        return Err("it is not text in UTF-8".into());
    }
    Answer::parse(&text(line), id, request)
}
