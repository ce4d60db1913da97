import os
import random
import socket
import subprocess
import sys
from textwrap import dedent

import pytest

import quorate
from quorate.testing import Cluster


def pytest_terminal_summary(terminalreporter):
    """Appends `TEST NAME: needs WHAT` for each skip to the file that SKIP_LOG names, or else to standard error."""
    for report in terminalreporter.stats.get("skipped", []):
        what = report.longrepr[2].removeprefix("Skipped: ").removeprefix("needs ")
        line = f"{report.nodeid}: needs {what}\n"
        if path := os.environ.get("SKIP_LOG"):
            with open(path, "a", encoding="utf-8") as log:
                log.write(line)
        else:
            sys.__stderr__.write(line)


@pytest.fixture(scope="module")
def cluster():
    """A cluster for the tests that inject no faults."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.connect(timeout=30) as client:
        client.delete(quorate.Prefix(""))
        # Until a member has applied the deletion, another client's watch there would report it.
        for member in client.members():
            client.get("any", route=member.id)
        yield client


@pytest.fixture
def node(tmp_path):
    with quorate.Node.start(tmp_path, default_timeout="30s") as node:
        yield node


@pytest.fixture(params=["client", "node"])
def store(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def addresses():
    """Six free addresses, below the ports that the kernel gives to outgoing connections."""
    for first in random.sample(range(10_000, 30_000, 50), 100):
        block = [("127.0.0.1", first + offset) for offset in range(1, 7)]
        # A UDP socket claims the block, as in crates/platform/src/ports.rs.
        with socket.socket(type=socket.SOCK_DGRAM) as claim:
            try:
                claim.bind(("127.0.0.1", first))
                for address in block:
                    socket.create_server(address).close()
            except OSError:
                continue
            yield [f"{host}:{port}" for host, port in block]
            return
    pytest.fail("no block of ports is free")


@pytest.fixture
def python():
    """Starts Python programs, and kills those that outlive the test."""
    started = []

    def start(source, env, interpreter=sys.executable, **options):
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        # A shell starts its background jobs with SIGINT ignored.
        source = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n" + dedent(source)
        command = [interpreter, "-u", "-Wignore::DeprecationWarning", "-c", source]
        started.append(subprocess.Popen(command, env=env, text=True, **pipes, **options))
        return started[-1]

    yield start
    for process in started:
        with process:
            process.kill()
