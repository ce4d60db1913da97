//! A process group that cannot outlive this process.

use std::{
    io,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// The group's leader, which kills the group at the end of its input. It ignores SIGHUP, which the kernel sends to a
/// group that is orphaned while one of its processes is paused.
const LEADER: &str = "trap '' HUP INT TERM; read -r _; kill -s KILL 0";

/// A process group. Its processes are killed when it is dropped, and when this process dies, even of SIGKILL.
#[derive(Debug)]
pub struct Group {
    leader: Child,
}

impl Group {
    /// Creates a group for other processes to join.
    ///
    /// # Errors
    /// Fails if the shell that leads it cannot be started.
    pub fn create() -> io::Result<Group> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", LEADER]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        Ok(Group { leader: shell.process_group(0).spawn()? })
    }

    /// The id of the group.
    pub fn id(&self) -> u32 {
        self.leader.id()
    }

    /// Returns an input for another process, which ends once the group has been killed. Only the first call gets it.
    pub fn take_lifeline(&mut self) -> Option<Stdio> {
        self.leader.stdout.take().map(Stdio::from)
    }

    /// Sends a signal to all processes of the group.
    pub fn signal(&self, signal: Signal) {
        let leader = Pid::from_child(&self.leader);
        let _ = kill_process_group(leader, signal);
        // A paused leader would not notice the death of this process.
        let _ = kill_process(leader, Signal::CONT);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.leader.wait();
    }
}
