//! A process that outlives the command that started it: a node, or the relay.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate_commands::launcher;
use quorate_platform::Process;
use quorate_store::atomic_file::ignore_not_found;
use rustix::process::Signal;

use super::{dir::cannot, error::ClusterError, report, until};

/// How long a daemon has to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the system may take to start, pause or kill a process. Freeing a large one takes seconds.
pub(super) const SYSTEM_TIMEOUT: Duration = Duration::from_secs(30);

/// A variable that distinguishes daemons from members that the user has started by hand.
const MARKER: &str = "QUORATE_TEST_DAEMON";

pub(super) struct Daemon {
    /// What messages call the daemon, such as `member 1`.
    pub name: String,
    /// The directory with the daemon's `log` and its `pid` file.
    pub dir: PathBuf,
    pub signature: Signature,
}

/// The words by which a daemon's command line is recognized: `… COMMAND … OPTION PATH …`.
pub(super) struct Signature {
    pub command: &'static str,
    pub option: &'static str,
    pub path: PathBuf,
}

impl Signature {
    fn matches(&self, process: &Process) -> bool {
        let arguments = process.arguments();
        let mut rest = arguments.iter().skip_while(|argument| *argument != self.command);
        let path = rest.find(|argument| *argument == self.option).and(rest.next()).map(Path::new);
        path.is_some_and(|path| path.is_absolute() && resolve(path) == resolve(&self.path))
    }
}

/// Returns the same path for all spellings of an absolute one. The file need not exist.
fn resolve(path: &Path) -> Option<PathBuf> {
    path.ancestors().find_map(|start| Some(start.canonicalize().ok()?.join(path.strip_prefix(start).ok()?)))
}

/// Returns the directories of the clusters that run on this machine, as far as this user can see them.
pub(super) fn running_clusters() -> BTreeSet<PathBuf> {
    let cluster_of = |process: Process| {
        let data_dir =
            process.arguments().into_iter().skip_while(|argument| argument != "--data-dir").nth(1)?;
        Some(Path::new(&data_dir).parent()?.parent()?.to_owned())
    };
    Process::all().into_iter().filter(|process| process.has_variable(MARKER)).filter_map(cluster_of).collect()
}

impl Daemon {
    fn pid_file(&self) -> PathBuf {
        self.dir.join("pid")
    }

    /// Returns the process if it is running or paused. A pid file can outlive its process, or be copied, so the
    /// process counts only if it has the signature. The file can also be deleted, so all processes are searched next.
    pub fn process(&self) -> Option<Process> {
        let matches = |process: &Process| self.signature.matches(process);
        let pid = fs::read_to_string(self.pid_file()).ok().and_then(|text| text.trim().parse().ok());
        pid.and_then(Process::find).filter(matches).or_else(|| {
            let leaders = Process::all().into_iter().filter(|process| process.group == Some(process.pid));
            leaders.filter(matches).find(|process| process.has_variable(MARKER))
        })
    }

    /// Starts the daemon, and returns as soon as other commands can find it.
    pub async fn launch(&self, mut command: Command) -> Result<launcher::Process, ClusterError> {
        // In a process group of its own, it gets no signal from the terminal or from the shell.
        command.process_group(0).env(MARKER, "1");
        let what = format!("cannot run {} in {}", command.get_program().display(), self.dir.display());
        let mut child = launcher::Process::start(command, &self.dir).map_err(ClusterError::io(what))?;
        let file = self.pid_file();
        fs::write(&file, format!("{}\n", child.pid())).map_err(cannot("write", &file))?;
        child.detach();
        // A process shows no arguments until the system has loaded its program.
        until(SYSTEM_TIMEOUT, || (self.process().is_some() || !child.is_alive()).then_some(())).await;
        Ok(child)
    }

    /// Stops the daemon if it is running or paused.
    pub async fn stop(&self) -> Result<(), ClusterError> {
        if let Some(process) = self.process() {
            process.signal(Signal::TERM);
            process.signal(Signal::CONT);
            if !reaches(&process, STOP_TIMEOUT, has_exited).await {
                report::warn(format!("{} did not stop within {STOP_TIMEOUT:?}: killing it", self.name));
                self.signal(&process, Signal::KILL, has_exited).await?;
            }
        }
        self.forget_pid()
    }

    pub async fn kill(&self) -> Result<(), ClusterError> {
        self.signal(&self.running()?, Signal::KILL, has_exited).await?;
        self.forget_pid()
    }

    pub async fn pause(&self) -> Result<(), ClusterError> {
        self.signal(&self.running()?, Signal::STOP, |process| process.is_stopped).await
    }

    pub async fn resume(&self) -> Result<(), ClusterError> {
        self.signal(&self.running()?, Signal::CONT, |process| !process.is_stopped).await
    }

    pub fn running(&self) -> Result<Process, ClusterError> {
        self.process().ok_or_else(|| ClusterError::NotRunning(self.name.clone()))
    }

    /// Sends a signal, and waits for its effect.
    async fn signal(
        &self,
        process: &Process,
        signal: Signal,
        effect: fn(&Process) -> bool,
    ) -> Result<(), ClusterError> {
        process.signal(signal);
        match reaches(process, SYSTEM_TIMEOUT, effect).await {
            true => Ok(()),
            false => Err(ClusterError::Unresponsive { name: self.name.clone(), pid: pid_of(process) }),
        }
    }

    fn forget_pid(&self) -> Result<(), ClusterError> {
        let file = self.pid_file();
        ignore_not_found(fs::remove_file(&file)).map_err(cannot("delete", &file))
    }
}

/// Waits until a process is in the wanted state, or gone. Returns false after `timeout`.
async fn reaches(process: &Process, timeout: Duration, wanted: fn(&Process) -> bool) -> bool {
    let again = || Process::find(pid_of(process)).filter(|found| found.started == process.started);
    until(timeout, || again().is_none_or(|found| wanted(&found)).then_some(())).await.is_some()
}

fn has_exited(process: &Process) -> bool {
    process.has_exited
}

pub(super) fn pid_of(process: &Process) -> u32 {
    process.pid.as_raw_nonzero().get().unsigned_abs()
}
