"""Nested locks, uWSGI's exit, early signals, and the sockets of a forked child."""

import asyncio
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

import pytest
from support import in_loop, queued, until

import quorate
from quorate.testing import Cluster

Log = pytest.LogCaptureFixture
WARNING = "not reentrant"


def try_lock(store: quorate.Store, name: str | bytes = "ledger", wait: float = 1, **mode: Any) -> None:
    with suppress(quorate.NotAcquired), store.lock(name, wait=wait, **mode):
        pass


@pytest.mark.parametrize(
    ("outer", "inner", "warns"),
    [
        ({}, {}, True),
        ({}, {"name": b"ledger"}, True),
        ({"shared": True}, {}, True),
        ({}, {"shared": True}, True),
        ({"permits": 1}, {"permits": 1}, True),
        ({"permits": 1}, {"permits": 2}, True),
        ({"permits": 2}, {"permits": 2}, False),
        ({"permits": 2}, {"permits": 3}, False),
        ({"shared": True}, {"shared": True}, False),
        ({}, {"name": "other"}, False),
        ({}, {"wait": 0}, False),
    ],
)
def test_a_thread_that_waits_for_itself_is_warned(
    client: quorate.Client, caplog: Log, outer: dict[str, Any], inner: dict[str, Any], warns: bool
) -> None:
    with client.lock("ledger", **outer):
        try_lock(client, **inner)
    assert (WARNING in caplog.text) == warns


def test_a_wait_through_a_second_client_is_noticed(cluster: Cluster, client: quorate.Client, caplog: Log) -> None:
    with client.elect("ledger"), cluster.connect() as second:
        try_lock(second, wait=3)
    assert WARNING in caplog.text and __file__ in caplog.text


def test_another_thread_or_cluster_gets_no_warning(client: quorate.Client, node: quorate.Node, caplog: Log) -> None:
    node.put("key", "opens the session")
    with client.lock("ledger"), ThreadPoolExecutor() as pool:
        pool.submit(try_lock, client).result()
        try_lock(node)
    assert WARNING not in caplog.text


@in_loop
async def test_only_the_task_that_holds_the_lock_is_warned(cluster: Cluster, caplog: Log) -> None:
    async def try_again() -> None:
        with pytest.raises(quorate.NotAcquired):
            await store.lock("ledger", wait=1).acquire()

    async with cluster.connect_async() as store, store.lock("ledger"):
        await asyncio.create_task(try_again())
        assert WARNING not in caplog.text
        await try_again()
        assert WARNING in caplog.text


APPLICATION = """
import atexit, quorate
node, store = quorate.Node.start("data", shared=True), quorate.connect(timeout=30)

def say_goodbye(lock):
    lock.release()
    with quorate.connect(timeout=30) as late, late.lock("late") as lock:
        lock.put("goodbye", "said")

def application(_, respond):
    store.lock("forgotten", ttl=600).acquire()
    atexit.register(say_goodbye, store.lock("released", ttl=600).acquire())
    respond("200 OK", [])
    return [b"ok"]
"""


@pytest.mark.parametrize("is_lazy", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_worker_of_uwsgi_cleans_up_at_exit(
    python: Any, cluster: Cluster, client: quorate.Client, tmp_path: Path, is_lazy: bool
) -> None:
    pytest.importorskip("pyuwsgi", reason="needs pyuwsgi")
    (tmp_path / "app.py").write_text(APPLICATION)
    # With neither option, uWSGI may fork while another thread holds the GIL, and the worker then waits for it forever.
    mode = "--lazy-apps" if is_lazy else "--py-call-uwsgi-fork-hooks"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        options = f"--master --no-orphans --enable-threads --wsgi-file app.py --http-socket fd://{listener.fileno()}"
        source = f"import pyuwsgi; pyuwsgi.run({[*options.split(), mode]})"
        server = python(source, cluster.env, cwd=tmp_path, pass_fds=[listener.fileno()])
        with build_opener(ProxyHandler({})).open("http://{}:{}".format(*listener.getsockname()), timeout=60) as page:
            assert page.read() == b"ok"

    # uWSGI skips the exit handlers of a busy worker. It logs the request first, and is idle only once it sleeps again.
    log = "".join(takewhile(lambda line: "GET /" not in line, server.stderr))
    worker = log.partition("spawned uWSGI worker 1 (pid: ")[2].partition(",")[0]
    until(lambda: Path(f"/proc/{worker}/stat").read_text().rpartition(") ")[2].startswith("S"))
    server.send_signal(signal.SIGINT)
    log += server.stderr.read()
    assert "panicked" not in log
    assert (queued(client, "forgotten"), client.get("goodbye").text) == (0, "said"), log
    assert ("--lazy-apps" in log) != is_lazy


@pytest.mark.parametrize("data_dir", ["data", "long" * 30], ids=["short", "long"])
def test_a_forked_child_keeps_the_programs_sockets_and_loses_the_members(
    python: Any, tmp_path: Path, addresses: list[str], data_dir: str
) -> None:
    port = int(addresses[0].split(":")[1])
    source = f"""
        import os, socket, quorate
        node = quorate.Node.start("{data_dir}", shared=True, listen_client="127.0.0.1:{port}")
        own = socket.socket(type=socket.SOCK_DGRAM), socket.socket(), socket.socket(socket.AF_UNIX)
        for one, address in zip(own, [("127.0.0.1", {port}), ("127.0.0.2", {port}), "workers.sock"]):
            one.bind(address)
        if os.fork() == 0:
            print([os.readlink(f"/dev/fd/{{one.fileno()}}")[:6] for one in own])
        os.read(0, 1)
    """
    parent = python(source, os.environ, cwd=tmp_path)
    assert parent.stdout.readline() == f"{['socket'] * 3}\n"

    parent.kill()
    parent.wait()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
    (tmp_path / "s").symlink_to(tmp_path / data_dir / "workers.sock")
    with socket.socket(socket.AF_UNIX) as caller, pytest.raises(ConnectionRefusedError):
        caller.connect(str(tmp_path / "s"))


def test_a_signal_at_the_very_beginning_of_a_start_ends_it(python: Any, tmp_path: Path, addresses: list[str]) -> None:
    source = f"""
        import quorate
        class SignallingPath:
            def __fspath__(self):
                signal.raise_signal(signal.SIGTERM)
                return "data"
        signal.signal(signal.SIGTERM, lambda *_: None)
        quorate.Node.start(SignallingPath(), peers={addresses[:2]}, advertise_peer="{addresses[0]}")
    """
    assert "a signal has ended the wait" in python(source, os.environ, cwd=tmp_path).communicate(timeout=30)[1]
