"""The package inside the servers and tools that people run it in."""

import asyncio
import http.client
import re
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from unittest import mock

import pytest
from support import ROOT, queued, until

import quorate


@contextmanager
def running(command, env, cwd):
    """Runs a server on a free port, whose descriptor replaces `{}`. Yields a function that gets a page.

    That function hangs up after `size` bytes. Before it does, it calls `meanwhile`.
    """
    module = command.split()[0]
    pytest.importorskip(module, reason=f"needs {module}")
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def get(path, size=None, meanwhile=lambda: None):
            with closing(http.client.HTTPConnection(*listener.getsockname(), timeout=60)) as connection:
                connection.request("GET", path)
                with connection.getresponse() as response:
                    page = response.read(size).decode()
                    meanwhile()
                    return page

        arguments = [sys.executable, "-m", *command.format(listener.fileno()).split()]
        with subprocess.Popen(arguments, env=env, cwd=cwd, pass_fds=[listener.fileno()]) as server:
            try:
                yield get
            finally:
                server.terminate()


WSGI = """
import quorate
store = quorate.connect()
store.ready()
def app(request, respond):
    with store.lock("order") as lock:
        lock.sleep(0.01)
    respond("200 OK", [])
    return [b"done"]
"""


@pytest.mark.parametrize(
    "options",
    [
        "--preload -k gevent",
        pytest.param("--preload -w2", marks=pytest.mark.long),
        pytest.param("-k gevent", marks=pytest.mark.long),
    ],
)
def test_gunicorn_serves_two_requests_that_wait_for_one_lock(cluster, client, tmp_path, options):
    (tmp_path / "shop.py").write_text(WSGI)
    env = cluster.env | {"HOME": str(tmp_path)}
    with running(f"gunicorn {options} -b fd://{{}} shop:app", env, tmp_path) as get, ThreadPoolExecutor() as pool:
        with client.lock("order"):
            pages = pool.map(get, ["/", "/"])
            until(lambda: queued(client, "order") == 3)
        assert list(pages) == ["done", "done"]


GREENLETS = """
from gevent import monkey; monkey.patch_all()
import gevent, os, quorate, resource
store = quorate.connect(timeout=60)
streams = [store.watch("start") for _ in range(200)]
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
readers = [gevent.spawn(stream.next, 60) for stream in streams]
gevent.sleep(0.1)
readers.pop(0).kill()
if not os.fork():
    store.get("start")
    os._exit(0)
assert os.wait()[1] == 0
store.put("start", "now")
print(sum(reader.get().kv.text == "now" for reader in readers))
"""

WITHOUT_PATCHES = """
import gevent, quorate
store = quorate.connect(timeout=60)
first, second = (gevent.spawn(store.watch(key).next, 60) for key in ("never", "start"))
gevent.sleep(0.1)
first.kill()
gevent.sleep(0.1)
store.put("start", "now")
print(second.get(timeout=30).kv.text)
"""


def test_waiting_greenlets_share_their_descriptors(cluster, python):
    pytest.importorskip("gevent", reason="needs gevent")
    output, errors = python(GREENLETS, cluster.env).communicate()
    assert output == "199\n", errors


@pytest.mark.long
def test_a_greenlet_is_woken_after_the_first_waiter_has_left(cluster, python):
    pytest.importorskip("gevent", reason="needs gevent")
    output, errors = python(WITHOUT_PATCHES, cluster.env).communicate()
    assert output == "now\n", errors


TASKS = """
import celery, quorate
store = quorate.connect()
app = celery.Celery("jobs", broker="memory://")
@app.task
def job():
    with store.lock("job") as lock:
        lock.put("result", "done")
celery.signals.worker_ready.connect(lambda **_: job.delay(), weak=False)
"""


@pytest.mark.long
def test_a_celery_worker_uses_the_modules_client(cluster, client, tmp_path):
    (tmp_path / "jobs.py").write_text(TASKS)
    with running("celery -A jobs worker -c1", cluster.env, tmp_path):
        until(lambda: client.get("result").text == "done")


@pytest.mark.long
def test_the_fastapi_example_recovers_from_a_full_outage(quorate_cluster):
    store = quorate_cluster.connect(timeout=30)
    with running("uvicorn --fd {} service:app", quorate_cluster.env, ROOT / "examples") as get:
        until(lambda: "1 workers run" in get("/keys/report"))
        token = store.leader("reporter").kv.create_revision
        for member in (1, 2, 3):
            quorate_cluster.kill(member)
        assert "detail" in get("/keys/report")
        for member in (1, 2, 3):
            quorate_cluster.restart(member)
        store.delete("report")
        until(lambda: "1 workers run" in get("/keys/report"))
        assert store.leader("reporter").kv.create_revision > token
    assert queued(store, "services") == queued(store, "reporter") == 0


def test_the_guides_streamed_response_holds_its_lock_until_the_caller_hangs_up(cluster, client, tmp_path):
    guide = (ROOT / "docs/python.md").read_text("utf-8")
    snippet = re.search(r"### Streamed responses.*?```python\n(.*?)```", guide, re.DOTALL)[1]
    (tmp_path / "shop.py").write_text(f"import gc, quorate\ngc.disable()\nstore = quorate.connect()\n{snippet}")

    # The response must not fit into the buffers of the sockets.
    for number in range(40):
        client.put(f"orders/{number}", "x" * 500_000)

    holders = []
    with running("uvicorn --fd {} shop:app", cluster.env, tmp_path) as get:
        assert get("/report", 1, lambda: holders.append(queued(client, "report"))) == "x"
        until(lambda: queued(client, "report") == 0)
    assert holders == [1]


def test_a_mock_has_the_real_signatures():
    store = mock.create_autospec(quorate.Client, instance=True)
    store.put("key", "value")
    with pytest.raises(TypeError):
        store.put("key")
    mock.create_autospec(quorate.Leadership, instance=True).proclaim("value")
    asyncio.run(mock.create_autospec(quorate.aio.Node, instance=True).put("key", "value"))
