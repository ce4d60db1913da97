//! Tracks the processes started by a command under a lock. This process is their subreaper, so it
//! adopts them when their parent exits.

use std::{fs, io, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use nix::unistd::getsid;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper, wait,
};
use tokio::time::sleep;

/// The interval between attempts to kill a command's leftover processes. The attempts are bounded,
/// because a process blocked on a broken disk cannot be killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
const KILLS_MAX: u32 = 50;

/// Makes orphaned descendants children of this process.
pub(super) fn adopt() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Blocks until the leader of the process group `command` exits, reaping orphans in the meantime. A command
/// suspended with Ctrl-Z is resumed, because it would otherwise sit idle while the lock is held.
pub(super) fn wait_for(command: Pid) -> io::Result<ExitStatus> {
    loop {
        let (pid, status) = match wait(WaitOptions::UNTRACED) {
            Ok(Some(changed)) => changed,
            Ok(None) | Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        };
        if pid != command {
            continue;
        }
        if !status.stopped() {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
        if status.stopping_signal() == Some(Signal::TSTP.as_raw()) {
            let _ = kill_process_group(command, Signal::CONT);
        }
    }
}

/// Kills a command's remaining descendants and waits for them to exit. They are in its process group, or in
/// other groups of the same session, such as those created by `timeout` or a shell with job control.
pub(super) async fn kill_all(group: Pid) {
    for _ in 0..KILLS_MAX {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        let children = children_in_session();
        let is_empty = kill_process_group(group, Signal::KILL).is_err();
        if is_empty && children.is_empty() {
            return;
        }
        for child in children {
            let _ = kill_process(child, Signal::KILL);
        }
        sleep(KILL_INTERVAL).await;
    }
}

/// Lists the children of this process, except those that created their own session.
fn children_in_session() -> Vec<Pid> {
    // The session id is 0 if the session was created outside of this PID namespace.
    let Ok(session) = getsid(None).map(|session| session.to_string()) else { return Vec::new() };
    let this = getpid().as_raw_nonzero().to_string();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let child = |process: fs::DirEntry| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(process.path().join("stat")).ok()?;
        // The name, in parentheses, is followed by state, parent, group and session.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.splitn(5, ' ').collect();
        let is_child = fields.get(1) == Some(&&*this) && fields.get(3) == Some(&&*session);
        Pid::from_raw(pid).filter(|_| is_child)
    };
    processes.filter_map(child).collect()
}
