"""Forks, signals and exits, each in an interpreter of its own."""

import os
import re
import signal
import subprocess
import sys
import venv

import pytest
from support import ROOT, queued, until

import quorate


@pytest.mark.parametrize("fork", ["os.fork", "fork_without_hooks"])
def test_a_forked_child_leaves_its_parents_handles_alone(python, cluster, client, tmp_path, fork):
    source = f"""
        import asyncio, ctypes, os, sys, threading, quorate

        def fork_without_hooks():
            # uWSGI forks like this. The child can hang if another thread wants the GIL, so the log thread ends first.
            quorate._native.close_log()
            for thread in set(threading.enumerate()) - {{threading.current_thread()}}:
                thread.join()
            return ctypes.PyDLL(None).fork()

        store, node = quorate.connect(), quorate.Node.start("data")
        events = store.watch("key")
        with store, node, store.lock("ledger") as lock:
            if {fork}() == 0:
                assert not lock.held
                start = lambda: quorate.Node.start("other")
                for inherited in (start, node.ready, events.next, lambda: lock.put("key", "")):
                    try:
                        inherited()
                    except quorate.Forked:
                        print("refused")
                store.ready()
                asyncio.run(quorate.aio.connect().put("key", "child", guards=[lock.guard]))
                sys.exit()
            assert os.wait()[1] == 0
            lock.put("key", "parent")
            node.put("key", "parent")
            print(next(events).kv.value, next(events).kv.value)
    """
    assert python(source, cluster.env, cwd=tmp_path).communicate() == ("refused\n" * 4 + "b'child' b'parent'\n", "")


def test_forked_workers_begin_with_different_members(python, cluster):
    source = """
        import os, quorate
        quorate.connect().close()
        for _ in range(20):
            if os.fork() == 0:
                print(quorate.connect().get("key", consistency="eventual").evidence.served_by, flush=True)
                os._exit(0)
            os.wait()
    """
    assert len(set(python(source, cluster.env).communicate()[0].split())) > 1


@pytest.mark.parametrize("wait", ["quorate.connect().{}", "asyncio.run(quorate.aio.connect().{})"])
def test_ctrl_c_leaves_the_queue(python, cluster, client, wait):
    with client.lock("ledger"):
        waiter = python("import asyncio, quorate\n" + wait.format("lock('ledger', ttl=600).acquire()"), cluster.env)
        until(lambda: queued(client, "ledger") == 2)
        waiter.send_signal(signal.SIGINT)
        assert waiter.communicate()[1].endswith("KeyboardInterrupt\n")
        assert queued(client, "ledger") == 1


def test_an_exit_releases_locks_and_is_silent(python, cluster, client, tmp_path):
    source = """
        import threading, quorate
        quorate.connect().lock("ledger", ttl=600).acquire()
        for store in quorate.connect(), quorate.Node.start("data"):
            threading.Thread(target=list, args=[store.watch("key")], daemon=True).start()
    """
    program = python(source, cluster.env, cwd=tmp_path)
    assert (program.communicate(), program.returncode, queued(client, "ledger")) == (("", ""), 0, 0)


def test_the_first_example_of_the_manual_runs(python, cluster, client):
    example = re.search(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text("utf-8"), re.DOTALL)[1]
    output, errors = python(example, cluster.env).communicate()
    assert (output, errors, client.get("balance").text) == ("b'100' lease\n", "", "150")


def test_the_example_of_the_readme_runs(python, cluster, tmp_path):
    example = re.search(r"```python\n(.*?)```", (ROOT / "README.md").read_text("utf-8"), re.DOTALL)[1]
    program = python(example, cluster.env, cwd=tmp_path)
    output, errors = program.communicate()
    assert (output, program.returncode) == ("150\n", 0), errors


FORK_ON_SIGNAL = """
import os, sys
def fork(*_):
    if os.fork() == 0:
        sys.exit()
    print("the child exited with", os.wait()[1], file=sys.stderr)
signal.signal(signal.SIGUSR1, fork)
"""


def test_after_one_install_an_election_survives_a_killed_leader_a_fork_and_ctrl_c(python, tmp_path):
    venv.create(tmp_path / "venv", symlinks=True)
    fresh = tmp_path / "venv/bin/python"
    (fresh.parent / "sh").symlink_to("/bin/sh")
    env = {"PATH": str(fresh.parent)}
    install = ["install", "--no-index", os.environ["QUORATE_TEST_WHEEL"]]
    subprocess.run([sys.executable, "-m", "pip", "--python", fresh, *install], env=env, check=True)
    source = """
        from quorate.testing import Cluster
        cluster = Cluster()
        print(cluster.env["QUORATE_ENDPOINTS"], cluster.env["QUORATE_CLUSTER_DIR"])
        input()
    """
    env["QUORATE_ENDPOINTS"], env["QUORATE_CLUSTER_DIR"] = python(source, env, fresh).stdout.readline().split()
    election = FORK_ON_SIGNAL + (ROOT / "examples/election.py").read_text()

    with quorate.connect(env["QUORATE_ENDPOINTS"]) as store:
        first = python(election, env, fresh, cwd=tmp_path)
        token = int(first.stdout.readline().split()[-1])
        second = python(election, env, fresh, cwd=tmp_path)
        until(lambda: queued(store, "scheduler") == 2)

        subprocess.run(["quorate", "cluster", "kill", "leader"], env=env, check=True)
        first.send_signal(signal.SIGUSR1)
        assert first.stderr.readline() == "the child exited with 0\n"
        assert int(next(store.watch("heartbeat")).kv.value) == first.pid
        assert store.leader("scheduler").kv.create_revision == token

        first.send_signal(signal.SIGINT)
        assert first.wait() == -signal.SIGINT
        assert int(store.leader("scheduler").value) == second.pid
        assert int(second.stdout.readline().split()[-1]) > token


def test_exit_leaves_a_daemon_thread_its_lock(python, cluster):
    source = """
        import atexit, threading
        atexit.register(lambda: print(lock.held))
        import quorate
        lock, entered = quorate.connect().lock("daemon"), threading.Event()
        def work():
            with lock:
                entered.set()
                lock.sleep()
        threading.Thread(target=work, daemon=True).start()
        entered.wait()
    """
    assert python(source, cluster.env).communicate() == ("True\n", "")


def test_a_standby_exits_quietly(python, cluster, client):
    source = """
        import threading, quorate
        threading.Thread(target=quorate.connect().lead, args=("standby", print), daemon=True).start()
        input()
    """
    with client.elect("standby"):
        standby = python(source, cluster.env)
        until(lambda: queued(client, "standby") == 2)
        assert standby.communicate("\n") == ("", "")


@pytest.mark.parametrize("setup", ["logging.basicConfig()", "quorate.log_to_stderr('WARNING')"])
def test_a_members_warnings_reach_the_log(python, tmp_path, setup):
    source = f"import logging, quorate; {setup}; quorate.Node.start('data', free_bytes_min=2**50); input()"
    assert any("WARNING" in line and "disk" in line for line in python(source, os.environ, cwd=tmp_path).stderr)


def test_a_clean_shutdown_warns_of_nothing(python, tmp_path):
    source = """
        import contextlib, threading, quorate

        def campaign():
            with contextlib.suppress(quorate.Closed):
                node.lead("scheduler", lambda leadership: (elected.set(), leadership.sleep(600)))

        for shared in (False, True):
            with quorate.Node.start("data", shared=shared, default_timeout="30s") as node:
                node.ready()
                kept = node.mirror("flags/"), node.register("services/web", "up"), node.watch("key")
                node.put("flags/dark", "on")
                kept[0].changed()
                elected, scheduler = threading.Event(), threading.Thread(target=campaign)
                scheduler.start()
                elected.wait()
            scheduler.join()
    """
    assert python(source, os.environ, cwd=tmp_path).communicate() == ("", "")
