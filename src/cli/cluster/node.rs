//! A node whose process outlives the command that started it. Later commands find it by its pid file.

use std::{
    fs,
    io::ErrorKind,
    net::TcpListener,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate_commands::launcher::{self, Addrs, MemberDir};
use quorate_platform::Process;
use quorate_store::atomic_file::ignore_not_found;
use quorate_types::NodeId;
use rustix::process::Signal;

use super::{dir::cannot, error::ClusterError, report, until};

/// How long a node has to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the system may take to start, pause or kill a process. Freeing a large one takes seconds.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a port may stay in use, since a node that was killed by hand may still be exiting.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Node {
    pub id: NodeId,
    pub addrs: Addrs,
    pub dir: MemberDir,
}

impl Node {
    fn pid_file(&self) -> PathBuf {
        self.dir.path().join("pid")
    }

    /// Returns the process of a node that is running or paused. A pid file can outlive its process, or be
    /// copied, so the process counts only if it serves this node's data.
    pub fn process(&self) -> Option<Process> {
        let pid = fs::read_to_string(self.pid_file()).ok()?.trim().parse().ok()?;
        Process::find(pid).filter(|process| self.is_served_by(process))
    }

    fn is_served_by(&self, process: &Process) -> bool {
        let arguments = process.arguments();
        let mut from_serve = arguments.iter().skip_while(|argument| *argument != "serve");
        let data_dir = from_serve.find(|argument| *argument == "--data-dir").and(from_serve.next());
        data_dir.is_some_and(|data_dir| self.is_data_dir(Path::new(data_dir)))
    }

    /// Whether `path` names this node's data directory, in any spelling. The directory need not exist.
    fn is_data_dir(&self, path: &Path) -> bool {
        let resolve = |path: &Path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
        path.is_absolute() && resolve(path).is_some_and(|path| Some(path) == resolve(&self.dir.data()))
    }

    /// Fails if another program listens on one of the node's ports.
    pub async fn check_ports(&self) -> Result<(), ClusterError> {
        for addr in [&self.addrs.client, &self.addrs.peer] {
            let is_used = || TcpListener::bind(addr).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
            if until(PORT_TIMEOUT, || (!is_used()).then_some(())).await.is_none() {
                return Err(ClusterError::PortInUse(addr.rsplit(':').next().unwrap_or(addr).to_owned()));
            }
        }
        Ok(())
    }

    /// Starts the node, and returns as soon as other commands can find it.
    pub async fn launch(&self, mut serve: Command) -> Result<launcher::Process, ClusterError> {
        // In a process group of its own, the node gets no signal from the terminal or from the shell.
        serve.process_group(0);
        let what = format!("cannot run {} in {}", serve.get_program().display(), self.dir.path().display());
        let mut child = launcher::Process::start(serve, self.dir.path()).map_err(ClusterError::io(what))?;
        let file = self.pid_file();
        fs::write(&file, format!("{}\n", child.pid())).map_err(cannot("write", &file))?;
        child.detach();
        // A process shows no arguments until the system has loaded its program.
        until(SYSTEM_TIMEOUT, || (self.process().is_some() || !child.is_alive()).then_some(())).await;
        Ok(child)
    }

    /// Stops the node if it is running or paused.
    pub async fn stop(&self) -> Result<(), ClusterError> {
        if let Some(process) = self.process() {
            process.signal(Signal::TERM);
            process.signal(Signal::CONT);
            if !reaches(&process, STOP_TIMEOUT, has_exited).await {
                report::warn(format!("node {} did not stop within {STOP_TIMEOUT:?}: killing it", self.id));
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

    fn running(&self) -> Result<Process, ClusterError> {
        self.process().ok_or(ClusterError::NotRunning(self.id))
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
            false => Err(ClusterError::Unresponsive { id: self.id, pid: pid_of(process) }),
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
