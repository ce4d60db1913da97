"""A cluster of Quorate or etcd with one member per host. Member N is called dbN.example.com."""

import http.client
import json
import ssl
import subprocess
from pathlib import Path

from network import BALANCER, CLIENTS, within

BALANCER_CONFIG = Path(__file__).resolve().parents[2] / "deploy/haproxy/members.cfg"


class Cluster:
    def __init__(self, network, quorate, etcd, size, tls):
        self.network, self.quorate, self.etcd, self.tls = network, quorate, etcd, tls
        self.ids, self.members = range(1, size + 1), {}
        self.endpoints = [self.endpoint(member) for member in self.ids]
        if tls:
            for words in ["ca"], ["member", "quorate.example.com,*.example.com"]:
                subprocess.run([quorate, "cert", *words], check=True, capture_output=True)
        self.context = ssl.create_default_context(cafile="certs/ca.pem") if tls else None

    def endpoint(self, member, port=7401):
        return f"db{member}.example.com:{port}"

    def spawn(self, host, name, *words):
        with open(f"{name}.out", "ab") as out, open(f"{name}.log", "ab") as log:
            return subprocess.Popen(self.network.on(host, *words), stdin=subprocess.DEVNULL, stdout=out, stderr=log)

    def start(self):
        self.network.names = {f"db{member}": member for member in self.ids} | {"quorate": BALANCER}
        for member in self.ids:
            self.power_on(member)
        assert within(60, self.all_serve), "the cluster did not start"

    def power_on(self, member, address=None, peer_port=7501):
        self.network.boot(member, address)
        words = (self.etcd_words if self.etcd else self.quorate_words)(member, peer_port)
        self.members[member] = self.spawn(member, f"member{member}", *words, f"--data-dir=data{member}")

    def power_off(self, *members):
        for member in members:
            self.network.unplug(member)
            self.members[member].kill()
            self.members.pop(member).wait()

    def quorate_words(self, member, peer_port):
        words = [self.quorate, "serve", f"--id={member}", f"--listen-peer=[::]:{peer_port}"]
        words += ["--listen-client=[::]:7401", "--listen-probes=[::]:7601"]
        words += [f"--member={other}={self.endpoint(other, peer_port)},{self.endpoint(other)}" for other in self.ids]
        if self.tls:
            name = "certs/quorate.example.com"
            for flag in "--tls", "--peer-tls":
                words += [f"{flag}-cert={name}.pem", f"{flag}-key={name}-key.pem"]
            words += ["--peer-tls-ca=certs/ca.pem"]
        return words

    def etcd_words(self, member, peer_port):
        peers = {other: f"http://{self.endpoint(other, peer_port)}" for other in self.ids}
        ports = {"client": 7401, "peer": peer_port, "metrics": 7601}
        return [
            self.etcd,
            f"--name=db{member}",
            *(f"--listen-{name}-urls=http://0.0.0.0:{port}" for name, port in ports.items()),
            f"--advertise-client-urls=http://{self.endpoint(member)}",
            f"--initial-advertise-peer-urls={peers[member]}",
            "--initial-cluster=" + ",".join(f"db{other}={url}" for other, url in peers.items()),
        ]

    def start_balancer(self, preferred):
        """Runs the manual's configuration. While the `preferred` member is ready, it gets all connections."""
        lines = [line for line in BALANCER_CONFIG.read_text().splitlines() if not line.startswith("    server ")]
        for member in self.ids:
            lines.append(f"    server db{member} {self.endpoint(member)}" + " backup" * (preferred not in (0, member)))
        Path("haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.network.boot(BALANCER)
        self.spawn(BALANCER, "balancer", "haproxy", "-db", "-n", 500, "-f", "haproxy.cfg")
        self.endpoints = ["quorate.example.com:7401"]
        self.network.hide_members()
        assert within(30, lambda: self.post(self.endpoints[0], "kv/range", {"key": "aw=="})), "no balancer"

    def client(self, *words):
        trust = ["--tls-ca=certs/ca.pem"] if self.tls else []
        return ["etcdctl" if self.etcd else self.quorate, "--endpoints", ",".join(self.endpoints), *trust, *words]

    def run(self, *words, host=CLIENTS):
        done = subprocess.run(self.network.on(host, *words), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def post(self, endpoint, route, body):
        """Calls the JSON gateway, which both stores have. Returns None if the call fails."""
        if self.tls:
            connection = http.client.HTTPSConnection(endpoint, timeout=3, context=self.context)
        else:
            connection = http.client.HTTPConnection(endpoint, timeout=3)
        try:
            connection.request("POST", f"/v3/{route}", json.dumps(body))
            answer = connection.getresponse()
            return json.load(answer) if answer.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def ask(self, member, route, body):
        """Calls a member from its own host, whatever the network does."""
        url = f"http{'s' * self.tls}://127.0.0.1:7401/v3/{route}"
        command = self.network.on(member, "curl", "-sfk", "--max-time", 1, "-d", json.dumps(body), url)
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")

    def all_serve(self):
        return all(self.ask(member, "kv/range", {"key": "aw=="}) for member in self.members)

    def make_first_lead(self):
        def leads():
            status = self.ask(1, "maintenance/status", {})
            first = status.get("header", {}).get("member_id", 0)
            if status.get("leader") != first:
                for member in self.ids[1:]:
                    self.ask(member, "maintenance/transfer-leadership", {"targetID": first})
            return status.get("leader") == first

        assert within(30, leads) and within(30, self.all_serve), "member 1 does not lead"
