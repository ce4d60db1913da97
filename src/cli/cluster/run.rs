//! `run`: a cluster that lasts as long as a command.

use std::{
    env,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::{fs::DirBuilderExt, process::ExitStatusExt},
    process::{Child, Command, ExitCode, ExitStatus},
    time::Duration,
};

use quorate_commands::{
    launcher::{self, MemberDir},
    signals::Signals,
};
use quorate_common::env::random;
use quorate_platform::CtrlC;
use rustix::{
    process::{Pid, Signal, getpgrp, kill_process},
    termios::tcgetpgrp,
};
use tokio::time::{Instant, timeout};

use super::{
    POLL_INTERVAL,
    args::{DIR_VARIABLE, RunArgs},
    dir::{ClusterDir, cannot},
    error::ClusterError,
    settings, start,
    sweeper::{Sweeper, temporary_name},
};

/// How long the command has to exit after a signal, before it is killed.
const GRACE: Duration = Duration::from_secs(10);

/// Runs the command, and returns its exit code. The cluster's files are temporary unless there is a `kept` directory.
pub(super) async fn run(mut args: RunArgs, kept: Option<&ClusterDir>) -> Result<ExitCode, ClusterError> {
    let ctrl_c = CtrlC::listen().map_err(ClusterError::io("cannot receive signals"))?;
    let mut signals = Signals::all().map_err(ClusterError::io("cannot receive signals"))?;
    let base_port = args.settings.base_port.or_else(settings::free_base_port);
    args.settings.base_port = Some(base_port.ok_or(ClusterError::NoFreePorts)?);
    let run = random();
    let dir = kept.map_or_else(|| create_temporary(run), claim)?;
    let mut sweeper = Sweeper::start(&dir, run)?;
    let cluster = start::start(&dir, &args.settings, &args.program).await?;

    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]).env(DIR_VARIABLE, dir.path());
    launcher::connect_client(&mut command, &cluster.settings.endpoints(), cluster.client_tls());
    command.env_remove(launcher::CLUSTER_ID_VARIABLE);
    let not_run = |source| ClusterError::Command { program: args.command[0].clone().into(), source };
    let child = sweeper.spawn(command).map_err(not_run)?;
    let status =
        wait(child, &mut signals, ctrl_c).await.map_err(ClusterError::io("cannot wait for the command"))?;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    Ok(ExitCode::from(code as u8))
}

fn create_temporary(run: u64) -> Result<ClusterDir, ClusterError> {
    let path = env::temp_dir().join(temporary_name(run));
    DirBuilder::new().mode(0o700).create(&path).map_err(cannot("create", &path))?;
    ClusterDir::new(&path)
}

/// Makes sure that no other cluster uses the directory, because the sweeper would end it.
fn claim(dir: &ClusterDir) -> Result<ClusterDir, ClusterError> {
    let taken = || ClusterError::Taken(dir.path().to_owned());
    if dir.settings()?.is_some() || dir.any_cluster().is_running() {
        return Err(taken());
    }
    dir.create()?;
    match fs::create_dir(MemberDir::new(dir.path(), 1).path()) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(taken()),
        created => created.map(|()| dir.clone()).map_err(cannot("write to", dir.path())),
    }
}

/// Waits for the command, and passes signals on to it.
async fn wait(mut child: Child, signals: &mut Signals, mut ctrl_c: CtrlC) -> io::Result<ExitStatus> {
    let mut first_signal: Option<Instant> = None;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        let signal = match timeout(POLL_INTERVAL, signals.next()).await {
            // The terminal has sent it to the command too, which may be interactive and continue.
            Ok("SIGINT") if ctrl_c.was_pressed() && is_in_foreground() => continue,
            Ok("SIGQUIT") if is_in_foreground() => continue,
            Ok("SIGINT") => Signal::INT,
            Ok(_) => Signal::TERM,
            Err(_) if first_signal.is_some_and(|sent| sent.elapsed() >= GRACE) => Signal::KILL,
            Err(_) => continue,
        };
        first_signal.get_or_insert_with(Instant::now);
        kill_process(Pid::from_child(&child), signal)?;
    }
}

fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}
