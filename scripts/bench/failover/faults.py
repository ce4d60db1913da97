"""The lasting faults that one member of a local cluster can get."""

import asyncio
import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence

from rig import Cluster

HANG_MS = 3_600_000
SIGNALS = {"killed": signal.SIGKILL, "terminated": signal.SIGTERM, "paused": signal.SIGSTOP}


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
        return next(member for member, own in self.peer_ports.items() if own == port)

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


class FaultyCluster(Cluster):
    """A local cluster whose members can be given faults."""

    network: Network | None = None

    def add_proxies(self) -> None:
        """Prepares for faults of the network. Call this before the members start."""
        self.network = Network({member: int(own.peer.split(":")[1]) for member, own in self.addresses.items()})
        if self.is_etcd:
            # Go never uses a proxy for 127.0.0.1, so the members name this machine as 0.0.0.0.
            self.listen_host = "127.0.0.1"
            for member, port in self.network.peer_ports.items():
                self.addresses[member] = self.addresses[member]._replace(peer=f"0.0.0.0:{port}")

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        env = {"QUORATE_TEST_DISK": str(self.folder / f"{member}.delay"), **(env or {})}
        if self.network and self.is_etcd:
            env["HTTP_PROXY"] = f"socks5://127.0.0.1:{self.network.proxy(member, None)}"
        elif self.network:
            ports = {other: self.network.proxy(member, other) for other in self.ids if other != member}
            flags = [*flags, *(f"--peer-dial={other}=127.0.0.1:{port}" for other, port in ports.items())]
        super().start(member, flags, env)

    def stop(self) -> None:
        super().stop()
        if self.network:
            self.network.close()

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
            while self.members[member].returncode is None:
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
            self.members[member].send_signal(SIGNALS[fault])
