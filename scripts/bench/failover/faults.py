"""A cluster on test hosts, and the lasting faults that one of its members can get."""

import os
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from network import Network
from rig import Addresses, Cluster

VICTIMS = {"leader": "the leader", "follower": "a follower", "local": "a follower with local reads"}
MISHAPS = {
    "killed": "is killed",
    "terminated": "is stopped",
    "paused": "is paused",
    "vanishes": "loses its host",
    "cut-off": "is cut off from its peers",
    "deaf": "receives nothing from its peers",
    "link": "reaches only one peer",
    "loss": "loses 5 % of its packets",
    "starved": "gets 3 % of a processor",
    "disk-hangs": "has a disk that hangs",
    "disk-slow": "needs 300 ms for each sync",
}
FAULTS = {"none": "none", "restarts": "a rolling restart"} | {
    f"{victim}-{mishap}": f"{who} {what}" for victim, who in VICTIMS.items() for mishap, what in MISHAPS.items()
}

SIGNALS = {"killed": signal.SIGKILL, "terminated": signal.SIGTERM, "paused": signal.SIGSTOP}
SYNC_DELAYS_MS = {"disk-hangs": 3_600_000, "disk-slow": 300}


class FaultyCluster(Cluster):
    def __init__(self, server: str, is_etcd: bool, fault: str) -> None:
        self.fault = fault
        self.network = Network(Path.cwd(), ipv6=False)

        hosts = {member: self.network.address(member) for member in (1, 2, 3)}
        addresses = {member: Addresses(f"{host}:7501", f"{host}:7401") for member, host in hosts.items()}
        flags = ["--local-reads"] if fault.startswith("local-") else []
        super().__init__(server, Path("cluster"), is_etcd, addresses, flags)
        for member in self.ids:
            self.network.boot(member)

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        self.wrapper = self.network.on(member)
        super().start(member, flags, env)

    def inject(self) -> int | None:
        """Begins the fault. Returns the member that cannot serve because of it, if there is one."""
        leader = self.leader()
        follower = leader % len(self.ids) + 1
        role, _, mishap = self.fault.partition("-")
        victim = leader if role == "leader" else follower
        peers = [member for member in self.ids if member != victim]

        if self.fault == "restarts":
            self.restart_one_by_one()
        elif mishap in SIGNALS:
            self.members[victim].send_signal(SIGNALS[mishap])
        elif mishap in SYNC_DELAYS_MS:
            self.delay_syncs(victim, SYNC_DELAYS_MS[mishap])
        elif mishap == "starved":
            threading.Thread(target=self.starve, args=[victim], daemon=True).start()
        elif mishap == "vanishes":
            self.network.isolate(victim)
        elif mishap == "cut-off":
            self.network.sever([victim], peers)
        elif mishap == "deaf":
            # Bare acknowledgements still arrive, so that the victim can go on sending.
            self.network.sever([victim], peers, f"oifname port{victim} tcp flags psh")
        elif mishap == "link":
            self.network.sever([follower], [leader])
        elif mishap == "loss":
            self.network.isolate(victim, "numgen random mod 100 < 5")

        return None if mishap in ("", "link", "loss") else victim

    def restart_one_by_one(self) -> None:
        for member in self.ids:
            self.members[member].terminate()
            self.members[member].wait()
            self.restart(member)

    def delay_syncs(self, member: int, delay_ms: int) -> None:
        """Uses a tracer, because Go programs call the kernel directly."""
        syncs = "fsync,fdatasync"
        words = ["-f", "-qq", "-o", os.devnull, "-e", syncs, "-e", f"inject={syncs}:delay_enter={delay_ms}ms"]
        tracer = ["strace", *words, "-p", str(self.members[member].pid)]
        self.helpers.append(subprocess.Popen(tracer, stderr=subprocess.DEVNULL))

    def starve(self, member: int) -> None:
        while self.members[member].returncode is None:
            for sent, seconds in (signal.SIGSTOP, 0.097), (signal.SIGCONT, 0.003):
                self.members[member].send_signal(sent)
                time.sleep(seconds)
