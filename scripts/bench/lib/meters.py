"""What the benchmarks of a light load share: embedded members, and the kernel's counters for a process."""

import signal
import sys
import time
from collections.abc import Iterable
from pathlib import Path

import rig

# A new cluster has finished its work after this long.
SETTLE_SECONDS = 3


class Hosts(rig.Cluster):
    """Copies of the program `host`, which embeds a member."""

    def words(self, member: int) -> list[str]:
        peers = ",".join(each.peer for each in self.addresses.values())
        return [f"{self.folder}/data{member}", *self.addresses[member], peers]

    def own_counts(self, member: int) -> list[int]:
        """Returns how many tasks the member has polled, and how many allocations it has made."""
        file = self.folder / f"data{member}.counts"
        file.unlink(missing_ok=True)
        self.members[member].send_signal(signal.SIGUSR1)
        if not rig.within(30, lambda: file.exists() and file.read_text().endswith("\n"), 0.002):
            sys.exit(f"error: member {member} does not report its counts")
        return [int(count) for count in file.read_text().split()]


def cpu_seconds(pids: Iterable[int]) -> float:
    """Returns the CPU time of these processes. Their clocks are exact, whereas /proc counts hundredths of a second."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def wake_ups(pid: int) -> int:
    """Returns how often the threads of a process have gone to sleep. Threads that have ended do not count."""
    total = 0
    for status in Path(f"/proc/{pid}/task").glob("*/status"):
        try:
            total += int(status.read_text().split("\nvoluntary_ctxt_switches:")[1].split()[0])
        except OSError:
            continue
    return total
