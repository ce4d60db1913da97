//! Power cuts of members.

use std::{io, sync::Arc};

use quorate_types::NodeId;
use rustix::process::Signal;

use super::{Cluster, Process, image::ImageDisk};

/// Members without power. They must not be launched before [`Outage::end`] has succeeded.
pub(crate) struct Outage {
    processes: Vec<Process>,
    disks: Vec<Arc<ImageDisk>>,
    has_landed: bool,
}

impl Cluster {
    /// Kills members, and stops their disks.
    pub(crate) fn cut_power(&mut self, ids: &[NodeId]) -> Outage {
        let processes: Vec<Process> = ids.iter().filter_map(|id| self.take_process(*id)).collect();
        let disks: Vec<_> = ids.iter().filter_map(|id| self.members.get(id)?.image.clone()).collect();
        let mut has_landed = processes.iter().any(Process::is_alive) && disks.len() == ids.len();

        // Kill first, so that no member sees its disk fail. Do not wait for the exits, because a process finishes its
        // current sync before it exits.
        for process in &processes {
            self.signal(process, Signal::KILL);
        }
        for disk in &disks {
            has_landed &= disk.stop().is_ok();
        }
        Outage { processes, disks, has_landed }
    }
}

impl Outage {
    /// Whether a member was running, and all disks have stopped.
    pub(crate) fn has_landed(&self) -> bool {
        self.has_landed
    }

    /// Makes the disks usable again. This blocks.
    pub(crate) fn end(self) -> io::Result<()> {
        // This waits for the processes, whose open files would keep the disks busy.
        drop(self.processes);
        self.disks.iter().try_for_each(|disk| disk.remount())
    }
}
