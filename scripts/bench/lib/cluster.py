"""Three members of Quorate or etcd on this machine, and the faults that one of them can get."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

IDS = (1, 2, 3)
HANG_MS = 3_600_000
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in sockets]


class Network:
    """Proxies between the members. Data in a direction that is cut is held back for good."""

    def __init__(self, peer_ports: dict[int, int]) -> None:
        self.peer_ports = peer_ports
        self.cut: set[tuple[int, int]] = set()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.servers: list[asyncio.Server] = []

    def proxy(self, source: int, target: int | None) -> int:
        """Returns the port through which `source` calls `target`. Without a target, the port speaks SOCKS5."""

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
                to = target or await self.socks_target(reader, writer)
                back, out = await asyncio.open_connection("127.0.0.1", self.peer_ports[to])
                await asyncio.gather(self.carry(reader, out, (source, to)), self.carry(back, writer, (to, source)))

        server = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, "127.0.0.1", 0), self.loop).result()
        self.servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    async def socks_target(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> int:
        await reader.readexactly((await reader.readexactly(2))[1])
        writer.write(b"\x05\x00")
        port = int.from_bytes((await reader.readexactly(10))[-2:], "big")
        writer.write(b"\x05\x00\x00\x01" + bytes(6))
        return next(member for member in IDS if self.peer_ports[member] == port)

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: tuple[int, int]) -> None:
        with contextlib.closing(writer):
            while data := await reader.read(1 << 16):
                while way in self.cut:
                    await asyncio.sleep(1)
                writer.write(data)
                await writer.drain()

    def close(self) -> None:
        async def end() -> None:
            for server in self.servers:
                server.close()
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(end(), self.loop).result()
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()


class Cluster:
    """Runs `program` with its default settings, apart from `flags`."""

    def __init__(self, program: Path, is_etcd: bool, folder: Path, proxied: bool, flags: list[str]) -> None:
        self.program, self.is_etcd, self.folder, self.flags = program, is_etcd, folder, flags
        ports = free_ports(6)
        self.client_ports = dict(zip(IDS, ports[:3], strict=True))
        self.peer_ports = dict(zip(IDS, ports[3:], strict=True))
        self.network = Network(self.peer_ports) if proxied else None
        self.members: dict[int, subprocess.Popen[bytes]] = {}
        self.helpers: list[subprocess.Popen[bytes]] = []
        self.ended = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        try:
            for member in IDS:
                self.start(member)
            yield
        finally:
            self.ended.set()
            for process in [*self.members.values(), *self.helpers]:
                process.kill()
            for process in [*self.helpers, *self.members.values()]:
                process.wait()
            if self.network:
                self.network.close()

    def start(self, member: int) -> None:
        ours = ("ETCD_", "QUORATE_")
        env = {k: v for k, v in os.environ.items() if not k.startswith(ours) and not k.upper().endswith("_PROXY")}
        words = self.etcd_words(member, env) if self.is_etcd else self.quorate_words(member, env)
        with open(self.folder / f"{member}.log", "wb") as log:
            command = [str(self.program), *words, "--data-dir", str(self.folder / str(member)), *self.flags]
            self.members[member] = subprocess.Popen(command, env=env, stdout=log, stderr=log)

    def quorate_words(self, member: int, env: dict[str, str]) -> list[str]:
        env["QUORATE_TEST_DISK"] = str(self.folder / f"{member}.delay")
        words = ["serve", "--id", str(member)]
        for other in IDS:
            words += ["--member", f"{other}=127.0.0.1:{self.peer_ports[other]},{self.endpoint(other)}"]
            if self.network and other != member:
                words += ["--peer-dial", f"{other}=127.0.0.1:{self.network.proxy(member, other)}"]
        return words

    def etcd_words(self, member: int, env: dict[str, str]) -> list[str]:
        # Go never uses a proxy for 127.0.0.1, so the members name this machine as 0.0.0.0.
        host = "0.0.0.0" if self.network else "127.0.0.1"
        peers = {other: f"http://{host}:{port}" for other, port in self.peer_ports.items()}
        if self.network:
            env["HTTP_PROXY"] = f"socks5://127.0.0.1:{self.network.proxy(member, None)}"
        return [
            f"--name=n{member}",
            f"--listen-client-urls=http://{self.endpoint(member)}",
            f"--advertise-client-urls=http://{self.endpoint(member)}",
            f"--listen-peer-urls=http://127.0.0.1:{self.peer_ports[member]}",
            f"--initial-advertise-peer-urls={peers[member]}",
            "--initial-cluster=" + ",".join(f"n{other}={url}" for other, url in peers.items()),
        ]

    def endpoint(self, member: int) -> str:
        return f"127.0.0.1:{self.client_ports[member]}"

    def call(self, member: int, route: str, body: dict[str, Any], timeout: float = 2) -> dict[str, Any] | None:
        """Calls the JSON gateway. Returns None if the call fails."""
        try:
            url = f"http://{self.endpoint(member)}/v3/{route}"
            with HTTP.open(url, json.dumps(body).encode(), timeout) as answer:
                return dict(json.loads(answer.readline()))
        except (OSError, ValueError):
            return None

    def leader(self) -> int:
        """Waits until every member takes writes, and returns the leader."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            if all(self.call(member, "kv/put", {"key": "aw=="}) for member in IDS):
                for member in IDS:
                    status = self.call(member, "maintenance/status", {})
                    if status and status.get("leader") == status["header"]["member_id"]:
                        return member
            time.sleep(0.1)
        raise TimeoutError("the cluster did not start: " + (self.folder / "1.log").read_text()[-2000:])

    def delay_syncs(self, member: int, delay_ms: int) -> None:
        if not self.is_etcd:
            (self.folder / f"{member}.delay").write_text(str(delay_ms))
            return
        # Go calls the kernel directly, so only a tracer can hold its syncs.
        syncs, pid = "fsync,fdatasync", str(self.members[member].pid)
        words = ["-f", "-qq", "-o", os.devnull, "-e", syncs, "-e", f"inject={syncs}:delay_enter={delay_ms}ms"]
        self.helpers.append(subprocess.Popen(["strace", *words, "-p", pid], stderr=subprocess.DEVNULL))

    def starve(self, member: int) -> None:
        def stop_and_continue() -> None:
            while not self.ended.is_set():
                for sent, seconds in (signal.SIGSTOP, 0.097), (signal.SIGCONT, 0.003):
                    self.members[member].send_signal(sent)
                    time.sleep(seconds)

        threading.Thread(target=stop_and_continue, daemon=True).start()

    def inject(self, fault: str, member: int, others: list[int]) -> None:
        """Gives `member` a fault that lasts until the cluster is stopped."""
        incoming, outgoing = [(other, member) for other in others], [(member, other) for other in others]
        cuts = {"cut-off": incoming + outgoing, "deaf": incoming, "one-peer": [incoming[0], outgoing[0]]}
        if self.network and fault in cuts:
            self.network.cut.update(cuts[fault])
        elif fault in ("disk-hangs", "disk-slow"):
            self.delay_syncs(member, HANG_MS if fault == "disk-hangs" else 300)
        elif fault == "starved":
            self.starve(member)
        else:
            self.members[member].send_signal(signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
