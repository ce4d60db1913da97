"""`examples/replica.py` and a Flask service, with several workers that share a member."""

import http.client
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import pytest
from support import ROOT, until

import quorate

SERVERS = {
    "uvicorn": "uvicorn --fd {} --workers 3 --timeout-worker-healthcheck 15 --no-access-log replica:app",
    "gunicorn": "gunicorn -b fd://{} -w 3 -k uvicorn_worker.UvicornWorker --preload --timeout 120 replica:app",
}


class Server:
    def __init__(self, process, address, data_dir):
        self.process, self.address, self.data_dir = process, address, data_dir

    def request(self, method, path):
        with closing(http.client.HTTPConnection(*self.address, timeout=60)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def workers(self):
        """Returns the processes that have opened the store."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        return {int(pid) for pid in children if "quorate" in threads_of(pid)}

    def host(self):
        """Returns the process that has locked the data directory."""
        inode = (self.data_dir / "LOCK").stat().st_ino
        locks = map(str.split, Path("/proc/locks").read_text().splitlines())
        pids = {int(lock[4]) for lock in locks if lock[5].endswith(f":{inode}")}
        return next(iter(pids & {self.process.pid, *self.workers()}), None)

    def scheduler(self):
        """Returns the token in the newest report."""
        status, report = self.request("GET", "/report")
        return int(report.split()[-1]) if status == 200 and report else None

    def settle(self, gone):
        until(lambda: len(workers := self.workers()) == 3 and not workers & gone and self.host())
        until(lambda: self.request("GET", "/readyz")[0] == 200)


def threads_of(pid):
    with suppress(OSError):
        return [(task / "comm").read_text().strip() for task in Path(f"/proc/{pid}/task").iterdir()]
    return []


@contextmanager
def serving(command, cwd, data_dir, **env):
    pytest.importorskip(command.split()[0], reason=f"needs {command.split()[0]}")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        arguments = [sys.executable, "-m", *command.format(listener.fileno()).split()]
        env = os.environ | {"HOME": str(data_dir.parent), "DATA_DIR": str(data_dir)} | env
        options = {"env": env, "cwd": cwd, "pass_fds": [listener.fileno()], "start_new_session": True}
        with subprocess.Popen(arguments, **options) as process:
            try:
                yield Server(process, listener.getsockname(), data_dir)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


class Load:
    """Increments the counter through one replica, and records the values that were acknowledged."""

    def __init__(self, server):
        self.server, self.values, self.times, self.unknown = server, [], [], 0
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        while not self.stop.wait(0.02):
            try:
                status, text = self.server.request("POST", "/visits")
            except OSError, http.client.HTTPException:
                status, text = 500, "the worker has ended"
            if status == 200:
                self.values.append(int(text))
                self.times.append(time.monotonic())
            self.unknown += status not in (200, 503)

    def advance(self):
        before = len(self.values)
        until(lambda: len(self.values) > before + 3)


def read_history(data_dir, settings):
    """Returns the counter, and the scheduler's token in each report."""
    with quorate.Node.start(data_dir, shared=True, default_timeout="30s", **settings) as node:
        visits, last = node.get("visits"), node.get("report").kv.mod_revision
        tokens = []
        for event in node.watch("report", from_revision=1):
            tokens.append(int(event.kv.text.split()[-1]))
            if event.kv.mod_revision >= last:
                return int(visits.text), tokens
    raise AssertionError("the watch has ended")


@pytest.mark.long
@pytest.mark.parametrize("command", SERVERS.values(), ids=SERVERS)
def test_three_replicas_of_three_workers_outlast_reloads_and_kills(command, tmp_path, addresses):
    peers = addresses[:3]
    with ExitStack() as stack:
        servers = [
            stack.enter_context(serving(command, ROOT / "examples", tmp_path / peer, PEER=peer, PEERS=",".join(peers)))
            for peer in peers
        ]
        for server in servers:
            until(lambda server=server: (server.data_dir / "workers.sock").exists())
            server.settle(set())
        assert servers[0].request("PUT", "/flags/dark/on") == (200, "1 flags")
        until(servers[0].scheduler)
        first_scheduler = servers[0].scheduler()
        loads = [Load(server) for server in servers]
        for server, load in zip(servers, loads, strict=True):
            workers = server.workers()
            server.process.send_signal(signal.SIGHUP)
            server.settle(workers)
            for ending in (signal.SIGTERM, signal.SIGKILL):
                load.advance()
                os.kill(host := server.host(), ending)
                server.settle({host})
        until(lambda: servers[0].scheduler() not in (None, first_scheduler))
        for load in loads:
            load.advance()
            load.stop.set()
            load.thread.join()
        assert servers[2].request("GET", "/flags/dark") == (200, "on")
        counter, tokens = read_history(servers[0].data_dir, {"peers": peers, "advertise_peer": peers[0]})

    values = [value for load in loads for value in load.values]
    unknown = sum(load.unknown for load in loads)
    assert len(set(values)) == len(values) <= counter <= len(values) + unknown
    assert tokens == sorted(tokens) and len(set(tokens)) > 1, "a scheduler has written after its successor"
    pause = max(later - earlier for load in loads for earlier, later in pairwise(load.times))
    print(f"{len(values)} increments, {unknown} without an answer, counter {counter}, longest pause {pause:.2f} s")


FLASK = """
import os, flask, quorate
node = quorate.Node.start(os.environ["DATA_DIR"], shared=True, default_timeout="30s")
app = flask.Flask(__name__)
@app.post("/visits")
def visits():
    return node.update("visits", lambda old: str(int(old or 0) + 1)).text + " {}"
"""


@pytest.mark.parametrize(
    "options",
    [
        "--preload",
        pytest.param("", marks=pytest.mark.long),
        pytest.param("--preload -k gevent", marks=pytest.mark.long),
    ],
)
def test_gunicorn_recycles_the_workers_of_a_flask_service(tmp_path, options):
    pytest.importorskip("flask", reason="needs flask")
    (tmp_path / "shop.py").write_text(FLASK.format("visits"))
    with serving(
        f"gunicorn -b fd://{{}} -w 2 --max-requests 2 {options} shop:app", tmp_path, tmp_path / "data"
    ) as shop:
        assert [shop.request("POST", "/visits")[1] for _ in range(10)] == [f"{n} visits" for n in range(1, 11)]


@pytest.mark.long
def test_flask_reloads_its_code_in_debug_mode(tmp_path, addresses):
    (tmp_path / "shop.py").write_text(FLASK.format("old"))
    host, port = addresses.pop().split(":")
    with serving(f"flask --app shop run --debug --port {port}", tmp_path, tmp_path / "data") as shop:
        shop.address = host, int(port)

        def answers(version):
            with suppress(OSError):
                return shop.request("POST", "/visits")[1].endswith(version)
            return False

        def reloads():
            # The reloader misses a change that it sees in its first look at the file.
            (tmp_path / "shop.py").write_text(FLASK.format("new"))
            time.sleep(2)
            return answers("new")

        until(lambda: answers("old"))
        until(reloads)


@pytest.mark.long
@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_a_server_whose_replica_waits_for_its_peers(tmp_path, addresses, ending):
    env = {"PEER": addresses[0], "PEERS": ",".join(addresses[:3])}
    with serving("uvicorn --fd {} replica:app", ROOT / "examples", tmp_path / "data", **env) as server:
        until((server.data_dir / "LOCK").exists)
        server.process.send_signal(ending)
        server.process.wait(30)
