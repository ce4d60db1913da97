"""The clusters of ZooKeeper, NATS and the floor. All sync each write before they acknowledge it."""

import contextlib
import http.client
import json
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import rig


class ThreePorts(rig.Cluster):
    """Three members that each need a third port."""

    def __init__(self, program: str | Path, folder: Path) -> None:
        free = rig.local_addresses(6)
        members = {member: free[member] for member in (1, 2, 3)}
        super().__init__(program, folder, addresses=members, env=rig.default_environment())

        self.third_addresses = {member: free[member + 3].peer for member in members}


class ZooKeeper(ThreePorts):
    """The third port serves elections. ZooKeeper syncs by default (`forceSync`)."""

    def __init__(self, jars: Path, folder: Path) -> None:
        super().__init__("java", folder)
        self.jars = jars

    def words(self, member: int) -> list[str]:
        data = self.folder / f"data{member}"
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(f"{member}\n")

        # The times are those of ZooKeeper's sample configuration.
        settings = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false", f"dataDir={data}"]
        for other, (peer, client) in self.addresses.items():
            election_port = self.third_addresses[other].rpartition(":")[2]
            settings.append(f"server.{other}={peer}:{election_port};{client}")

        file = self.folder / f"member{member}.cfg"
        file.write_text("\n".join(settings))

        # The heap has the limit that zkServer.sh gives it.
        return ["-Xmx1000m", "-cp", f"{self.jars}/*", "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(file)]

    def status(self, member: int, timeout: float = 1) -> str:
        """Returns the answer to the command `srvr`, or nothing."""
        host, _, port = self.endpoint(member).rpartition(":")
        with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout) as connection:
            connection.sendall(b"srvr")
            return connection.makefile().read()
        return ""

    def serves(self, member: int, timeout: float = 1) -> bool:
        return "Mode: " in self.status(member, timeout)

    def leads(self, member: int) -> bool:
        return "Mode: leader" in self.status(member)


class Nats(ThreePorts):
    """The third port serves monitoring. By default, NATS would sync only every two minutes."""

    def words(self, member: int) -> list[str]:
        own = self.addresses[member]
        routes = [f"nats://{other.peer}" for other in self.addresses.values() if other != own]
        settings = {
            "server_name": f"member{member}",
            "listen": own.client,
            "http": self.third_addresses[member],
            "jetstream": {"store_dir": f"{self.folder}/data{member}", "sync_interval": "always"},
            "cluster": {"name": "bench", "listen": own.peer, "routes": routes},
        }

        file = self.folder / f"member{member}.conf"
        file.write_text(json.dumps(settings, indent=2, ensure_ascii=False))
        return ["--config", str(file)]

    def status(self, member: int, timeout: float = 1) -> dict[str, Any]:
        """Returns the state of JetStream, or nothing."""
        connection = http.client.HTTPConnection(self.third_addresses[member], timeout=timeout)
        with contextlib.closing(connection), contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            connection.request("GET", "/jsz?streams=true")
            return dict(json.load(connection.getresponse()))
        return {}

    def serves(self, member: int, timeout: float = 1) -> bool:
        return bool(self.status(member, timeout).get("meta_cluster", {}).get("leader"))

    def leads(self, member: int) -> bool:
        """Returns whether a member leads the only stream, or the cluster as long as there is no stream."""
        status = self.status(member)
        streams = [stream for account in status.get("account_details", []) for stream in account.get("stream_detail", [])]
        group = streams[0].get("cluster", {}) if streams else status.get("meta_cluster", {})
        return bool(group.get("leader") == f"member{member}")


class Floor(rig.Cluster):
    """Three processes that only send, write and sync. Each prints the address that it has chosen, and the last leads."""

    def start(self, member: int, flags: Sequence[str] = (), env: Mapping[str, str] | None = None) -> None:
        followers = self.endpoints[:-1] if member == self.ids[-1] else []
        command = [str(self.program), "member", f"{self.folder}/data{member}", *followers]
        process = self.members[member] = subprocess.Popen(command, stdout=subprocess.PIPE)

        assert process.stdout
        self.endpoints[member - 1] = process.stdout.readline().decode().strip()

    def serves(self, member: int, timeout: float = 1) -> bool:
        return True
