"""One member for several processes."""

import os
import socket
import stat
import subprocess
import sys

import pytest
from support import until

import quorate

WORKER = """
import quorate, sys
node = quorate.Node.start("data", shared=True, default_timeout="30s")
node.ready()
print("ready")
for line in sys.stdin:
    print(eval(line))
"""


@pytest.fixture
def worker(python, tmp_path):
    """Starts a worker, whose `ask` evaluates an expression there."""

    def start():
        process = python(WORKER, os.environ, cwd=tmp_path)
        assert process.stdout.readline() == "ready\n", process.stderr.read()
        process.ask = lambda code: print(code, file=process.stdin, flush=True) or process.stdout.readline().strip()
        return process

    return start


@pytest.mark.parametrize("is_killed", [False, True])
def test_another_worker_takes_the_member_over_and_keeps_its_lock_and_its_mirror(worker, tmp_path, is_killed):
    first = worker()
    with quorate.Node.start(tmp_path / "data", shared=True, default_timeout="30s") as node:
        flags = node.mirror("flags/")
        with node.lock("job", ttl=20) as lock:
            first.ask("node.put('flags/dark', 'on')")
            if is_killed:
                first.kill()
            else:
                assert first.communicate() == ("", "")
            lock.put("flags/new", "on")
        assert list(flags.sync()) == [b"flags/dark", b"flags/new"]
        assert worker().ask("node.get('flags/new').text") == "on"
    assert not (tmp_path / "data/workers.sock").exists()


def test_a_worker_that_does_not_run_the_member_can_ask_about_it(worker, tmp_path):
    first = worker()
    with quorate.Node.start(tmp_path / "data", shared=True) as node:
        status = node.status()
        assert (node.id, node.client_address, status.role, status.leader_id) == (1, None, "leader", 1)
        assert node.members_changed([]) == node.members()
        until(node.readyz)
        assert node.livez() and "quorate_keys 0" in node.metrics() and "process_" not in node.metrics()
        with pytest.raises(quorate.Invalid, match="member remove"):
            node.leave()
        (tmp_path / "data").rename(tmp_path / "moved")
        assert "data" in node.failed() and not node.livez()
    first.kill()


def test_forked_workers_use_the_node_of_their_parent(python, tmp_path):
    source = """
        import os, sys, quorate
        node = quorate.Node.start("data", shared=True, default_timeout="30s")
        os.chdir("/")
        for _ in range(3):
            if os.fork() == 0:
                node.update("count", lambda old: (old or b"") + b"+")
                sys.exit()
        print([os.wait()[1] for _ in range(3)], node.get("count").text)
    """
    assert python(source, os.environ, cwd=tmp_path).communicate() == ("[0, 0, 0] +++\n", "")


def test_a_child_of_the_killed_worker_does_not_keep_the_others_from_taking_over(worker):
    first, second = worker(), worker()
    assert first.ask("__import__('os').fork() and 'forked' or __import__('os').read(0, 1)") == "forked"
    first.kill()
    assert second.ask("node.put('key', 'value') and 'written'") == "written"


def test_workers_need_no_credentials_and_open_no_port_to_others(tmp_path, addresses):
    data_dir, client = tmp_path / ("long" * 30), addresses.pop()
    with quorate.Node.start(data_dir, shared=True, advertise_client=client, default_timeout="30s") as node:
        node.ready()
        program = os.path.join(os.path.dirname(quorate.__file__), "../bin/quorate")
        for command in ("user add root --role root --new-password-file -", "auth enable"):
            env = {"QUORATE_ENDPOINTS": client}
            subprocess.run([program, *command.split()], env=env, input=b"open sesame", check=True)
        node.put("key", "value")
        with pytest.raises(quorate.Unauthenticated):
            quorate.connect(client).get("key")
        assert stat.S_IMODE((data_dir / "workers.sock").stat().st_mode) == 0o600


def test_another_user_is_refused_even_if_the_files_allow_it(tmp_path, monkeypatch):
    if os.geteuid() != 0:
        pytest.skip("needs root")
    with quorate.Node.start(tmp_path, shared=True):
        monkeypatch.chdir(tmp_path)
        os.chmod(".", 0o777)
        os.chmod("workers.sock", 0o777)
        answers = []
        for user in (0, 65534):
            source = f"""if True:
                import contextlib, os, socket
                os.setuid({user})
                with socket.socket(socket.AF_UNIX) as caller, contextlib.suppress(ConnectionError):
                    caller.connect("workers.sock")
                    caller.send(b"GET /livez HTTP/1.1\\r\\nHost: member\\r\\n\\r\\n")
                    print(caller.recv(12).decode(), end="")
            """
            answers.append(subprocess.check_output([sys.executable, "-c", source]))
        assert answers == [b"HTTP/1.1 200", b""]


def test_a_failed_start_has_a_cause(node, tmp_path):
    def cause(data_dir, **settings):
        with pytest.raises(quorate.Invalid) as raised:
            quorate.Node.start(data_dir, shared=True, **settings)
        return raised.value.start_cause

    assert cause(tmp_path) == "data_dir_in_use"
    assert cause(tmp_path / "LOCK/data") == "data_dir"
    assert cause(tmp_path / "a", peers=[]) == "settings"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert cause(tmp_path / "b", advertise_peer="{}:{}".format(*listener.getsockname())) == "address"
