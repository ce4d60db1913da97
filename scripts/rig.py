#!/usr/bin/env python3
"""Starts a cluster of Quorate or etcd, for the benchmarks, the tests with other software and the tests on hosts.

Python programs use `Cluster`. Shell scripts run this file, which prints the endpoints and the process ids once all
members serve. It then obeys the lines `kill ID` and `restart ID` on its standard input, and answers each in the same
way. SIGTERM ends it and the members.
"""

import argparse
import contextlib
import http.client
import json
import os
import random
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Self

# How long members may take to serve. They may have to load gigabytes of data.
READY_SECONDS = 600
# These variables describe a single member or a client. Members inherit the others, such as QUORATE_HEARTBEAT.
NOT_INHERITED = re.compile(
    r"QUORATE_(ID|DATA_DIR|MEMBERS|PEERS|JOIN|LEARNER|REPLACE|PEER_DIAL|(ADVERTISE|LISTEN|TLS|PEER_TLS)_.*|(NEW_)?PASSWORD)"
)


def within(seconds: float, condition: Callable[[], object], interval: float = 0.1) -> bool:
    """Returns whether the condition comes true in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


class Addresses(NamedTuple):
    """Where other members and clients reach a member, each as HOST:PORT."""

    peer: str
    client: str


def local_addresses(size: int = 3, base_port: int | None = None) -> dict[int, Addresses]:
    """Gives member i the client port `base_port`+i and the peer port `base_port`+100+i. The default is free ports."""
    # From 32768 on, an outgoing connection could take the port of a member that is down.
    for base in [base_port] if base_port else random.sample(range(12000, 32000, 250), 50):
        ports = {member: (base + 100 + member, base + member) for member in range(1, size + 1)}
        with contextlib.suppress(OSError):
            for port in (port for pair in ports.values() for port in pair):
                socket.create_server(("127.0.0.1", port)).close()
            return {member: Addresses(*(f"127.0.0.1:{port}" for port in pair)) for member, pair in ports.items()}
    sys.exit(f"error: a port above {base} is in use: choose another base port")


def default_environment() -> dict[str, str]:
    """Returns this process's environment without the variables that configure a store or a proxy."""
    return {name: value for name, value in os.environ.items() if not re.match(r"ETCD_|QUORATE_|.*(?i:_PROXY)$", name)}


class Tls(NamedTuple):
    """The certificate that all members share. Quorate also uses it between members."""

    ca: str
    cert: str
    key: str
    # Whether clients need a certificate too.
    is_mutual: bool = True


def generate_certificates(quorate: str | Path, folder: Path, names: str, is_mutual: bool = True) -> Tls:
    """Creates a CA, a certificate for members with these comma-separated names, and one for the client `admin`."""
    for words in ["ca"], ["member", names], ["client", "admin"]:
        subprocess.run([quorate, "cert", *words, "--dir", folder], check=True, capture_output=True)
    stem = folder / names.split(",")[0]
    return Tls(f"{folder}/ca.pem", f"{stem}.pem", f"{stem}-key.pem", is_mutual)


@dataclass
class Cluster:
    """Member N has `dataN` and `memberN.log` in `folder`. A `with` block runs the members, and deletes the folder."""

    program: str | Path
    folder: Path
    is_etcd: bool = False
    addresses: dict[int, Addresses] = field(default_factory=local_addresses)
    flags: Sequence[str] = ()
    env: Mapping[str, str] = field(default_factory=os.environ.copy)
    tls: Tls | None = None
    # The members listen on this host instead of the one in their addresses.
    listen_host: str | None = None
    # The words before each member's command, such as `nice`.
    wrapper: Sequence[str] = ()

    def __post_init__(self) -> None:
        self.folder.mkdir(exist_ok=True)
        self.ids = list(self.addresses)
        self.endpoints = [self.endpoint(member) for member in self.ids]
        self.members: dict[int, subprocess.Popen[bytes]] = {}
        # Further processes that end with the cluster.
        self.helpers: list[subprocess.Popen[bytes]] = []
        self.context = ssl.create_default_context(cafile=self.tls.ca) if self.tls else None
        if self.tls and self.context and self.tls.is_mutual:
            self.context.load_cert_chain(self.tls.cert, self.tls.key)

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            for member in self.ids:
                self.start(member)
            for member in self.ids:
                self.wait_until_ready(member)
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        shutil.rmtree(self.folder)

    def endpoint(self, member: int) -> str:
        return self.addresses[member].client

    def pids(self) -> list[int]:
        return [process.pid for _, process in sorted(self.members.items())]

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        """Starts a member with further flags and variables, and does not wait for it."""
        command = [*self.wrapper, str(self.program), *self.words(member), *self.flags, *flags]
        env = {name: value for name, value in self.env.items() if not NOT_INHERITED.fullmatch(name)} | dict(env or {})
        with open(self.folder / f"member{member}.log", "ab") as log:
            self.members[member] = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, member: int) -> None:
        if process := self.members.pop(member, None):
            process.kill()
            process.wait()

    def restart(self, member: int) -> None:
        """Kills a member if it runs, starts it, and waits until it serves."""
        self.kill(member)
        self.start(member)
        self.wait_until_ready(member)

    def stop(self) -> None:
        # etcd can hang in a graceful shutdown. A traced member cannot be awaited before its tracer has ended.
        processes = [*self.helpers, *self.members.values()]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def listen_addresses(self, member: int) -> Addresses:
        own = self.addresses[member]
        return Addresses(*(f"{self.listen_host}:{each.rpartition(':')[2]}" for each in own)) if self.listen_host else own

    def bootstrap_flags(self, member: int) -> list[str]:
        """Returns the flags that `quorate serve` and `quorate restore` share."""
        members = [f"--member={other}={peer},{client}" for other, (peer, client) in self.addresses.items()]
        return [f"--id={member}", f"--data-dir={self.folder}/data{member}", *members]

    def words(self, member: int) -> list[str]:
        """Returns a member's arguments. A subclass overrides this to run another program."""
        return self.etcd_words(member) if self.is_etcd else self.quorate_words(member)

    def quorate_words(self, member: int) -> list[str]:
        peer, client = self.listen_addresses(member)
        words = ["serve", *self.bootstrap_flags(member), f"--listen-peer={peer}", f"--listen-client={client}"]
        if tls := self.tls:
            words += [f"--tls-cert={tls.cert}", f"--tls-key={tls.key}", *[f"--tls-client-ca={tls.ca}"] * tls.is_mutual]
            words += [f"--peer-tls-cert={tls.cert}", f"--peer-tls-key={tls.key}", f"--peer-tls-ca={tls.ca}"]
        return words

    def etcd_words(self, member: int) -> list[str]:
        own, listen, scheme = self.addresses[member], self.listen_addresses(member), "https" if self.tls else "http"
        words = [f"--name=m{member}", f"--data-dir={self.folder}/data{member}"]
        words += [f"--listen-client-urls={scheme}://{listen.client}", f"--advertise-client-urls={scheme}://{own.client}"]
        words += [f"--listen-peer-urls=http://{listen.peer}", f"--initial-advertise-peer-urls=http://{own.peer}"]
        words += ["--initial-cluster=" + ",".join(f"m{other}=http://{at.peer}" for other, at in self.addresses.items())]
        if tls := self.tls:
            words += [f"--cert-file={tls.cert}", f"--key-file={tls.key}"]
            words += [f"--trusted-ca-file={tls.ca}", "--client-cert-auth"] * tls.is_mutual
        return words

    def post(self, endpoint: str, route: str, body: dict[str, Any], timeout: float = 3) -> dict[str, Any]:
        """Calls the JSON gateway, which both stores have. The answer is empty if the call fails."""
        connection = http.client.HTTPConnection(endpoint, timeout=timeout)
        if self.context:
            connection = http.client.HTTPSConnection(endpoint, timeout=timeout, context=self.context)
        with contextlib.closing(connection), contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            connection.request("POST", f"/v3/{route}", json.dumps(body))
            answer = connection.getresponse()
            if answer.status == 200:
                return dict(json.loads(answer.readline()))
        return {}

    def call(self, member: int, route: str, body: dict[str, Any], timeout: float = 2) -> dict[str, Any]:
        return self.post(self.endpoint(member), route, body, timeout)

    def serves(self, member: int, timeout: float = 1) -> bool:
        """Returns whether a member answers a linearizable read."""
        return bool(self.call(member, "kv/range", {"key": "aw=="}, timeout))

    def wait_until_ready(self, member: int) -> None:
        """Exits with the end of a log if any member ends, or if this one does not serve in time."""

        def ended() -> list[int]:
            return [other for other, process in self.members.items() if process.poll() is not None]

        if not within(READY_SECONDS, lambda: ended() or self.serves(member), 0.02) or ended():
            failed = min(ended(), default=member)
            sys.exit((self.folder / f"member{failed}.log").read_text()[-2000:] + f"error: member {failed} did not start")

    def leads(self, member: int) -> bool:
        status = self.call(member, "maintenance/status", {})
        return bool(status) and status.get("leader") == status["header"]["member_id"]

    def leader(self) -> int:
        """Waits for a leader, and returns its id."""
        for _ in range(600):
            for member in filter(self.leads, self.members):
                return member
            time.sleep(0.1)
        sys.exit("error: the cluster has no leader")

    def cpu_seconds(self) -> float:
        """Returns the CPU time that all running members have used."""
        stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids()]
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def cpu_percent(self, seconds: float) -> float:
        """Measures the CPU use of all members for this long, in percent of a core."""
        before = self.cpu_seconds()
        time.sleep(seconds)
        return 100 * (self.cpu_seconds() - before) / seconds

    def memory_mib(self, name: str = "VmRSS") -> list[float]:
        """Returns a field of /proc/PID/status for each member."""
        return [int(Path(f"/proc/{pid}/status").read_text().split(f"{name}:")[1].split()[0]) / 1024 for pid in self.pids()]

    def disk_bytes(self) -> float:
        """Returns the disk space per member."""
        # `du` goes on if a member deletes a file meanwhile.
        kib = subprocess.run(["du", "-sk", self.folder], capture_output=True, check=False).stdout.split()[0]
        return int(kib) * 1024 / len(self.ids)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("store", choices=["quorate", "etcd"])
    parser.add_argument("program")
    parser.add_argument("folder", type=Path, help="a new directory for data and logs, which is deleted at the end")
    parser.add_argument("--size", type=int, default=3, help="the number of members")
    parser.add_argument("--base-port", type=int, help="member i uses the ports N+i and N+100+i (default: free ports)")
    parser.add_argument("--member", nargs=2, action="append", metavar=("PEER", "CLIENT"), help="instead of both")
    parser.add_argument("--tls", nargs=3, metavar=("CA", "CERT", "KEY"), help="also require certificates of clients")
    parser.add_argument("--cgroup", help="the directory of a cgroup for the members")
    parser.add_argument("--flag", action="append", default=[], help="a further flag for the members")
    options = parser.parse_args()
    given = {member: Addresses(*pair) for member, pair in enumerate(options.member or [], 1)}
    addresses = given or local_addresses(options.size, options.base_port)
    tls = Tls(*options.tls) if options.tls else None
    if options.folder.exists():
        parser.error(f"{options.folder} exists: name a new directory")
    cluster = Cluster(options.program, options.folder, options.store == "etcd", addresses, options.flag, tls=tls)
    if options.cgroup:
        cluster.wrapper = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', options.cgroup]

    def end(*_: object) -> None:
        # A second signal must not interrupt the cleanup.
        for number in endings:
            signal.signal(number, signal.SIG_IGN)
        sys.exit()

    def report() -> None:
        print(",".join(cluster.endpoints), ",".join(map(str, cluster.pids())), flush=True)

    for number in (endings := (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)):
        signal.signal(number, end)
    with cluster:
        report()
        for command, member in map(str.split, sys.stdin):
            {"kill": cluster.kill, "restart": cluster.restart}[command](int(member))
            report()
        signal.pause()


if __name__ == "__main__":
    main()
