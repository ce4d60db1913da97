"""A cluster of Quorate or etcd with one member per host. Member N is called dbN.example.com."""

import json
import subprocess
from pathlib import Path
from typing import Any

from network import BALANCER, CLIENTS, Network
from rig import Addresses, generate_certificates, within
from rig import Cluster as Rig

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
# These replace HAProxy's defaults of 30 s, so that a case need not wait that long. The file's own settings follow them.
SHORT_HOLDS = "".join(f"    hold {status} 1s\n" for status in ("timeout", "refused", "nx", "other"))


def addresses(size: int, peer_port: int = 7501) -> dict[int, Addresses]:
    return {n: Addresses(f"db{n}.example.com:{peer_port}", f"db{n}.example.com:7401") for n in range(1, size + 1)}


class Cluster(Rig):
    def __init__(self, network: Network, quorate: str, etcd: str, size: int, tls: bool) -> None:
        self.network, self.quorate = network, quorate
        names = "quorate.example.com,*.example.com"
        certificates = generate_certificates(quorate, Path("certs"), names, is_mutual=False) if tls else None
        probes = "--listen-metrics-urls=http://0.0.0.0:7601" if etcd else "--listen-probes=[::]:7601"
        super().__init__(etcd or quorate, Path(), bool(etcd), addresses(size), [probes], tls=certificates)
        self.listen_host = "0.0.0.0" if etcd else "[::]"

    def spawn(self, host, name, *words):
        with open(f"{name}.out", "ab") as out, open(f"{name}.log", "ab") as log:
            return subprocess.Popen(self.network.on(host, *words), stdin=subprocess.DEVNULL, stdout=out, stderr=log)

    def power_on_all(self) -> None:
        self.network.names = {f"db{member}": member for member in self.ids}
        for member in self.ids:
            self.power_on(member)
        assert within(60, self.all_serve), "the cluster did not start"

    def power_on(self, member: int, address: int | None = None, peer_port: int = 7501) -> None:
        self.network.boot(member, address)
        self.addresses = addresses(len(self.ids), peer_port)
        self.start(member)

    def start(self, member, flags=(), env=None):
        self.wrapper = self.network.on(member)
        super().start(member, flags, env)

    def power_off(self, *members: int) -> None:
        for member in members:
            self.network.unplug(member)
            self.kill(member)

    def start_balancer(self, preferred):
        """Runs the manual's configuration. While the `preferred` member is ready, it gets all connections."""
        config = (DEPLOY / "haproxy/members.cfg").read_text()
        config = config.replace("\nresolvers system\n", f"\nresolvers system\n{SHORT_HOLDS}")
        lines = [line for line in config.splitlines() if not line.startswith("    server ")]
        for member in self.ids:
            lines.append(f"    server db{member} {self.endpoint(member)}" + " backup" * (preferred not in (0, member)))
        Path("haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.network.boot(BALANCER)
        self.spawn(BALANCER, "balancer", "haproxy", "-db", "-n", 500, "-f", "haproxy.cfg")
        self.endpoints = ["quorate.example.com:7401"]
        with open("hosts", "a") as hosts:
            hosts.write(f"{self.network.address(BALANCER)} quorate.example.com\n")
        self.network.hide_members()
        assert within(30, lambda: self.post(self.endpoints[0], "kv/range", {"key": "aw=="})), "no balancer"

    def client(self, *words):
        trust = ["--tls-ca=certs/ca.pem"] if self.tls else []
        return ["etcdctl" if self.is_etcd else self.quorate, "--endpoints", ",".join(self.endpoints), *trust, *words]

    def run(self, *words, host=CLIENTS):
        done = subprocess.run(self.network.on(host, *words), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def call(self, member: int, route: str, body: dict[str, Any], timeout: float = 1) -> dict[str, Any]:
        """Calls a member from its own host, whatever the network does."""
        url = f"{'https' if self.tls else 'http'}://127.0.0.1:7401/v3/{route}"
        command = self.network.on(member, "curl", "-sfk", "--max-time", timeout, "-d", json.dumps(body), url)
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")

    def is_ready(self, member: int) -> bool:
        command = self.network.on(member, "curl", "-sf", "--max-time", 1, "http://127.0.0.1:7601/readyz")
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def all_serve(self) -> bool:
        return all(map(self.serves, self.members))

    def make_first_lead(self):
        def leads():
            status = self.call(1, "maintenance/status", {})
            first = status.get("header", {}).get("member_id", 0)
            if status.get("leader") != first:
                for member in self.ids[1:]:
                    self.call(member, "maintenance/transfer-leadership", {"targetID": first})
            return status.get("leader") == first

        assert within(30, leads) and within(30, self.all_serve), "member 1 does not lead"
