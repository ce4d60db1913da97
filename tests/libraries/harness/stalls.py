"""Measures how long a busy machine keeps processes from running."""

import contextlib
from pathlib import Path


class Stalls:
    """Counts from its creation. It sees only the wait for a core, not the wait for a socket, a timer or a lock."""

    def __init__(self, pids):
        self.pids = pids
        self.start = self.read()

    def seconds(self):
        """Returns the total of the thread that has waited most. Threads wait at the same time, so a sum is too high."""
        return max((seconds - self.start.get(thread, 0) for thread, seconds in self.read().items()), default=0)

    def read(self):
        waits = {}
        for thread in (thread for pid in self.pids for thread in Path(f"/proc/{pid}/task").iterdir()):
            # The thread may have ended.
            with contextlib.suppress(OSError):
                waits[thread] = int((thread / "schedstat").read_text().split()[1]) / 1e9
        return waits
