"""The cluster of a row. It reads and writes through the JSON gateway, so that no library judges itself."""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from pathlib import Path

from cluster import Cluster as HostsCluster
from rig import Addresses, generate_certificates, within
from rig import Cluster as Rig

from .library import HOSTS
from .waiting import PATIENCE, eventually

# Longer than the defaults, so that a busy machine causes no elections.
TIMING = ["--heartbeat=150ms", "--election-timeout-min=500ms", "--election-timeout-max=1s"]
# The files of the members and of the clients, and the files that `quorate cert` has made for them.
MEMBER_FILES = {"member.pem": "quorate.example.com.pem", "member-key.pem": "quorate.example.com-key.pem"}
CLIENT_FILES = {"client.pem": "admin.pem", "client-key.pem": "admin-key.pem"}
# The host of the other cluster.
STRANGER = 6
# In seconds, as in Linux's CPU controller.
QUOTA_PERIOD = 0.1


def encode(text):
    return base64.b64encode(text.encode()).decode()


def range_of(prefix):
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Cluster(HostsCluster):
    def __init__(self, network, quorate, row):
        super().__init__(network, quorate, "", row.size, tls=False)
        self.flags = [*self.flags, *TIMING, "--peer-network-trusted", *row.flags]
        # The variables that every client needs, apart from the endpoints.
        self.settings = {}
        self.root_password, self.token = None, ""
        # The members that have a fault.
        self.faulty = set()
        # The limits that a row has filled.
        self.limits = []
        if row.tls:
            self.flags += ["--tls-cert=member.pem", "--tls-key=member-key.pem", "--tls-client-ca=client-ca.pem"]
            files = {"CA": "ca.pem", "CERT": "client.pem", "KEY": "client-key.pem"}
            self.settings = {f"QUORATE_CLIENT_TLS_{name}": file for name, file in files.items()}
            self.replace_members_ca()
            self.replace_clients_ca()

    # Probes

    def request(self, member, port, path, body=None, timeout=5):
        """Returns the status and the body of a response. The status is 0 if there is none."""
        connection = http.client.HTTPConnection(self.network.address(member), port, timeout=timeout)
        headers = {"Authorization": self.token} if self.token else {}
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request(
                "GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers
            )
            response = connection.getresponse()
            return response.status, response.read().decode()
        return 0, ""

    def call(self, member, route, body, timeout=5):
        status, text = self.request(member, 7401, f"/v3/{route}", body, timeout)
        return json.loads(text) if status == 200 else {}

    def serves(self, member, timeout=1):
        return self.request(member, 7601, "/readyz", timeout=timeout)[0] == 200

    def healthy(self):
        return sorted(set(self.members) - self.faulty)

    def leader(self):
        eventually(lambda: any(map(self.leads, self.healthy())), "the cluster has a leader")
        return next(filter(self.leads, self.healthy()), None) or self.leader()

    def follower(self):
        return min(set(self.healthy()) - {self.leader()})

    def metric(self, name, *labels, members=None):
        """Sums the series of a metric that contain each text in `labels`, by default over the healthy members."""
        total = 0
        for member in members or self.healthy():
            status, text = self.request(member, 7601, "/metrics", timeout=PATIENCE)
            assert status == 200, f"member {member} has no metrics"
            lines = re.findall(rf"^{name}[{{ ].*", text, re.MULTILINE)
            total += sum(float(line.split()[-1]) for line in lines if all(label in line for label in labels))
        return int(total)

    def calls(self, method=""):
        """Returns the number of calls of Quorate's own API, or of one method, summed over the healthy members."""
        return self.metric("grpc_server_started_total", "quorate.v1", f'grpc_method="{method}')

    def watches(self, *members):
        """Returns the number of open watches on these members, or on all healthy ones."""
        return self.metric("quorate_watches", members=members)

    # Keys and locks

    def ask(self, route, **body):
        """Calls the gateway until a member responds. A write may be applied twice."""
        deadline = time.monotonic() + PATIENCE
        while True:
            for member in self.healthy():
                status, text = self.request(member, 7401, f"/v3/{route}", body)
                if status == 200:
                    return json.loads(text)
                if status in (400, 401) and self.root_password:
                    self.token = self.command("auth", "login").strip()
            assert time.monotonic() < deadline, f"{route} fails with status {status}: {text}"
            time.sleep(0.1)

    def put(self, key, value="x", lease=0):
        """Returns the revision."""
        return int(self.ask("kv/put", key=encode(key), value=encode(value), lease=lease)["header"]["revision"])

    def put_all(self, keys, value="x"):
        for first in range(0, len(keys), 100):
            puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key in keys[first : first + 100]]
            self.ask("kv/txn", success=puts)

    def delete(self, prefix):
        return int(self.ask("kv/deleterange", **range_of(prefix))["header"]["revision"])

    def pairs(self, prefix):
        """Returns the gateway's pairs under a prefix, oldest first, with decoded keys and values."""
        pairs = self.ask("kv/range", **range_of(prefix)).get("kvs", [])
        for pair in pairs:
            pair |= {name: base64.b64decode(pair.get(name, "")).decode() for name in ("key", "value")}
        return sorted(pairs, key=lambda pair: int(pair["create_revision"]))

    def count(self, prefix):
        return int(self.ask("kv/range", **range_of(prefix), count_only=True).get("count", 0))

    def compact(self):
        self.ask("kv/compaction", revision=self.put("compacted"))

    def enqueue(self, *names):
        """Adds a rival to the queues of locks, as etcd's client would. Returns its lease, which lasts for an hour."""
        lease = int(self.ask("lease/grant", TTL=3600)["ID"])
        for name in names:
            self.put(f"{name}/{lease:x}", lease=lease)
        return lease

    def revoke(self, lease):
        self.ask("lease/revoke", ID=lease)

    # Commands

    def try_command(self, *words, variables=None):
        """Runs the `quorate` binary. The default variables reach the healthy members, as root."""
        if variables is None:
            variables = {"QUORATE_ENDPOINTS": ",".join(map(self.endpoint, self.healthy())), **self.settings}
            if self.root_password:
                variables |= {"QUORATE_USER": "root", "QUORATE_PASSWORD": self.root_password}
        command = [self.quorate, *map(str, words)]
        return subprocess.run(command, env=variables, input="", capture_output=True, text=True, check=False)

    def command(self, *words):
        done = self.try_command(*words, f"--timeout={PATIENCE}s")
        assert done.returncode == 0, f"{words} exits with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def enable_auth(self, **passwords):
        """Adds these users and `root`, all with the role `root`."""
        for user, password in {"root": "root's", **passwords}.items():
            Path("new-password").write_text(password)
            self.command("user", "add", user, "--role=root", "--new-password-file=new-password")
        self.command("auth", "enable")
        self.root_password = "root's"

    # Certificates

    def install_certificates(self, files):
        """Copies files of a new CA to their places. Each is replaced atomically."""
        shutil.rmtree("certs", ignore_errors=True)
        generate_certificates(self.quorate, Path("certs"), "quorate.example.com,*.example.com")
        for target, source in files.items():
            os.replace(f"certs/{source}", target)

    def replace_members_ca(self):
        self.install_certificates({"ca.pem": "ca.pem", **MEMBER_FILES})

    def replace_clients_ca(self):
        self.install_certificates({"client-ca.pem": "ca.pem", **CLIENT_FILES})

    # Faults

    def inflict(self, fault, *members):
        """Makes members `killed`, `paused`, or `cut_off` from their peers but not from the clients."""
        for member in members:
            self.faulty.add(member)
            match fault:
                case "killed":
                    self.kill(member)
                case "paused":
                    self.members[member].send_signal(signal.SIGSTOP)
                case "cut_off":
                    self.network.sever([member], set(self.ids) - {member})
                case _:
                    raise ValueError(fault)

    def confine_libraries(self, member):
        """Lets the libraries reach only this member, until the network heals. Returns endpoints that begin with it."""
        self.network.sever(HOSTS.values(), set(self.ids) - {member})
        return sorted(self.endpoints, key=lambda endpoint: endpoint != self.endpoint(member))

    def lose_quorum(self):
        """Kills all members but one follower."""
        self.inflict("killed", *set(self.ids) - {self.follower()})

    def start_all(self):
        """Starts the members that do not run, and waits until all serve."""
        for member in set(self.ids) - set(self.members):
            self.start(member)
        self.faulty.clear()
        eventually(self.all_serve, "all members serve")

    def restart_in_turn(self):
        for member in self.ids:
            self.members[member].terminate()
            self.members.pop(member).wait(PATIENCE)
            self.start_all()

    def wipe(self):
        """Kills all members, and deletes their data."""
        for member in self.ids:
            self.kill(member)
            shutil.rmtree(f"data{member}")

    def rebuild(self):
        self.wipe()
        self.start_all()

    def restore(self):
        """Replaces the cluster with a backup of itself."""
        self.command("backup", "save", "backup")
        self.wipe()
        done = self.try_command("restore", "backup", *self.bootstrap_flags(1), variables={})
        assert done.returncode == 0, done.stderr
        self.start_all()

    def copy_disks(self):
        """Restarts all members, and keeps a copy of their data for `roll_back`."""
        self.inflict("killed", *self.ids)
        for member in self.ids:
            shutil.copytree(f"data{member}", f"copy{member}")
        self.start_all()

    def roll_back(self):
        """Restarts all members from the copy of their data, so that the cluster keeps its id and loses revisions."""
        self.wipe()
        for member in self.ids:
            os.rename(f"copy{member}", f"data{member}")
        self.start_all()

    def resize_disk(self, free_mib):
        size = shutil.disk_usage(".").used + (free_mib << 20)
        subprocess.run(["mount", "-o", f"remount,size={size}", Path.cwd()], check=True)

    def cpu_seconds(self):
        """Reads the members' CPU clocks, as clock_getcpuclockid(3) names them. /proc is too coarse for `starve`."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids())

    def starve(self, share):
        """From now on, lets the members use only this share of a core, as a CPU quota does."""

        def signal_all(number):
            for process in self.members.values():
                process.send_signal(number)

        def limit():
            # If this thread woke up late, the members would run too long, and then pause for whole seconds.
            os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -20)
            while True:
                began, used = time.monotonic(), self.cpu_seconds()
                signal_all(signal.SIGCONT)
                while self.cpu_seconds() - used < share * QUOTA_PERIOD:
                    time.sleep(0.004)

                signal_all(signal.SIGSTOP)
                time.sleep(max(0, began + (self.cpu_seconds() - used) / share - time.monotonic()))

        # The members must get their whole share, even on a busy machine.
        for thread in (thread for pid in self.pids() for thread in os.listdir(f"/proc/{pid}/task")):
            with contextlib.suppress(ProcessLookupError):
                os.setpriority(os.PRIO_PROCESS, int(thread), -15)
        threading.Thread(target=limit, daemon=True).start()

    # Other clusters

    def start_stranger(self):
        """Starts another cluster, with one member, and returns it."""
        self.network.boot(STRANGER)
        address = self.network.address(STRANGER)
        addresses = {1: Addresses(f"{address}:7501", f"{address}:7401")}
        stranger = Rig(self.quorate, Path("stranger"), addresses=addresses, wrapper=self.network.on(STRANGER))
        stranger.start(1)
        assert within(PATIENCE, lambda: stranger.serves(1)), "the other cluster did not start"
        return stranger
