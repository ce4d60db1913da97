"""Which process may run a shared member."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support import until

import quorate

OWNER, STRANGER = 10001, 10002

# The user changes after the imports, because Python may be installed in root's home.
SOURCE = """
import os, sys, quorate
os.setuid({user})
try:
    node = quorate.Node.start("data", shared=True, default_timeout="30s", **{settings})
except quorate.Error as error:
    sys.exit(print(error.start_cause, error))
print("started")
for line in sys.stdin:
    try:
        print(repr(eval(line)))
    except quorate.Error as error:
        print(error.reason, error)
"""


class Worker:
    """A process that shares the member, and evaluates expressions."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def answer(self) -> str:
        return self.process.stdout.readline().strip()

    def ask(self, expression: str) -> str:
        print(expression, file=self.process.stdin, flush=True)
        return self.answer()

    def ready(self) -> Worker:
        assert self.answer() == "started"
        assert self.ask("node.ready()") == "None"
        return self

    def end(self) -> str:
        """Returns the warnings of the process."""
        return self.process.communicate()[1]

    def is_unserved(self, why: str) -> bool:
        """Whether a read fails for this reason, although it leaves time for a takeover."""
        # The first read may report only that its connection has broken.
        return any(why in self.ask("node.get('key', consistency='eventual', timeout=1.5)") for _ in range(5))


Start = Callable[..., Worker]


@pytest.fixture
def home() -> Iterator[Path]:
    """A directory that every user can enter, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as name:
        os.chmod(name, 0o755)
        yield Path(name)


@pytest.fixture
def start(home: Path, python: Any) -> Start:
    def start(user: int = os.getuid(), cwd: str = ".", **settings: object) -> Worker:
        (home / cwd).mkdir(exist_ok=True)
        return Worker(python(SOURCE.format(user=user, settings=settings), os.environ, cwd=home / cwd))

    return start


@pytest.fixture
def owned(home: Path) -> Path:
    """An empty data directory of `OWNER`."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    (home / "data").mkdir()
    os.chown(home / "data", OWNER, OWNER)
    return home / "data"


def test_root_is_a_guest_and_a_stranger_is_refused(start: Start, owned: Path) -> None:
    assert f"belongs to user {OWNER}" in start().answer()
    assert not list(owned.iterdir())

    server = start(OWNER).ready()
    root = start().ready()
    root.ask("node.put('key', 'from root')")
    assert start(STRANGER).answer().startswith("data_dir ")

    server.end()
    assert root.is_unserved(f"belongs to user {OWNER}")
    assert f"belongs to user {OWNER}" in start().answer()

    start(OWNER).ready()
    assert root.ask("node.get('key').text") == "'from root'"
    assert {path.stat().st_uid for path in owned.iterdir()} == {OWNER}


def test_root_is_warned_but_still_runs_a_member_that_is_not_shared(start: Start, owned: Path, python: Any) -> None:
    start(OWNER).ready().end()

    program = python("import quorate; quorate.Node.start('data').close()", os.environ, cwd=owned.parent)
    assert "another user's data" in program.communicate()[1]
    assert program.returncode == 0


def test_a_volume_of_root_belongs_to_the_user_who_has_filled_it(start: Start, owned: Path) -> None:
    os.chown(owned, 0, 0)
    owned.chmod(0o777)
    first = start(OWNER).ready()
    second = start(OWNER).ready()
    first.end()
    assert second.ask("node.ready()") == "None"

    second.end()
    with pytest.raises(quorate.Invalid, match=f"belongs to user {OWNER}"):
        quorate.Node.start(owned, shared=True).close()


@pytest.mark.parametrize("way", ["peers", "join"])
def test_a_script_without_addresses_never_runs_a_replica(start: Start, addresses: list[str], way: str) -> None:
    own, other = peers = sorted(addresses[:2])
    first, second = ({"peers": peers}, {"peers": peers}) if way == "peers" else ({}, {"join": [own]})
    server = start(advertise_peer=own, **first)
    start(cwd="other", advertise_peer=other, **second).ready()
    server.ready()
    script = start().ready()

    server.end()
    assert script.is_unserved("no addresses")
    assert start().answer().startswith("settings ")

    start(advertise_peer=own, **first).ready().ask("node.put('key', 'value')")
    assert script.ask("node.get('key').text") == "'value'"


def test_a_script_founds_no_store_in_place_of_a_waiting_replica(start: Start, home: Path, addresses: list[str]) -> None:
    server = start(peers=addresses[:2], advertise_peer=addresses[0])
    until((home / "data/LOCK").exists)
    script = start()
    assert "waiting for other replicas" in script.process.stderr.readline()
    server.process.kill()
    assert script.answer().startswith("settings ")


def test_a_lone_store_loses_its_port_by_a_new_start_but_not_by_a_takeover(start: Start, addresses: list[str]) -> None:
    server = start(listen_client=addresses[0]).ready()
    script = start().ready()
    server.end()
    assert script.is_unserved("no addresses")

    start().ready().end()
    assert script.ask("node.ready()") == "None"
    assert "without addresses" in start(listen_client=addresses[0]).ready().end()


@pytest.mark.parametrize("fate", ["moved", "emptied", "copied"])
def test_a_takeover_resumes_only_the_store_that_the_worker_has_used(start: Start, home: Path, fate: str) -> None:
    data = home / "data"
    first = start().ready()
    second = start().ready()

    first.process.send_signal(signal.SIGSTOP)
    if fate == "emptied":
        subprocess.run(["rm", "-r", *data.iterdir()], check=True)
    else:
        data.rename(home / "old")
    if fate == "copied":
        shutil.copytree(home / "old", data, ignore=shutil.ignore_patterns("*.sock"))
    first.process.kill()

    assert second.is_unserved("moved or replaced")
    assert "moved or replaced" in second.ask("node.failed()")
    assert (data / "LOCK").exists() == (fate == "copied")

    start().ready()
    assert "moved or replaced" in second.ask("node.livez().text")


def test_a_worker_leaves_the_socket_of_a_new_store_alone(start: Start, home: Path) -> None:
    old = start().ready()
    (home / "data").rename(home / "old")
    start().ready()
    old.end()
    assert (home / "data/workers.sock").exists()


def test_a_worker_neither_waits_for_other_members_nor_blames_them(start: Start, addresses: list[str]) -> None:
    peers, clients = addresses[:2], addresses[2:4]
    settings = [{"peers": peers, "advertise_peer": peers[n], "advertise_client": clients[n]} for n in (0, 1)]
    servers = [start(cwd=str(n), **settings[n]) for n in (0, 1)]
    for server in servers:
        server.ready()
    follower = until(lambda: [n for n in (0, 1) if servers[n].ask("node.status().role") == "'follower'"])[0]
    worker = start(cwd=str(follower), **settings[follower]).ready()

    for option in ("route='leader'", "consistency='leader-local'"):
        began = time.monotonic()
        worker.ask(f"node.get('key', {option})")
        assert time.monotonic() - began < 15

    servers[follower].process.send_signal(signal.SIGSTOP)
    for _ in range(3):
        error = worker.ask("node.get('key', timeout=1.5)")
        assert "shared-member" in error and clients[1 - follower] not in error


def test_a_start_in_every_request_leaks_nothing(tmp_path: Path) -> None:
    with quorate.Node.start(tmp_path, shared=True) as node:
        node.ready()
        before = len(os.listdir("/dev/fd"))
        for _ in range(10):
            quorate.Node.start(tmp_path, shared=True).put("key", "value", timeout=30)
        until(lambda: len(os.listdir("/dev/fd")) < before + 10)
