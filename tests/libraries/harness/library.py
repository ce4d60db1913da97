"""Talks to a library through its adapter. tests/libraries/README.md describes the protocol."""

import itertools
import json
import os
import signal
import subprocess
import threading
from collections import Counter
from concurrent.futures import Future, wait
from pathlib import Path

from .table import LIBRARIES
from .waiting import PATIENCE, eventually

# Each library has a host of its own, with its own link and counters.
HOSTS = {name: 11 + index for index, name in enumerate(LIBRARIES)}


class Failure(Exception):
    """An error that a library has returned."""

    def __init__(self, reason, message, maybe_applied=False):
        super().__init__(f"{reason}: {message}")
        self.reason, self.maybe_applied = reason, maybe_applied


class Unsupported(Exception):
    """The library lacks the command or the argument that this exception names."""


class Call(Future):
    """A command that was sent. `items` grows while the command streams, as a watch does."""

    def __init__(self, number, command):
        super().__init__()
        self.number, self.command, self.items = number, command, []

    def value(self, seconds=2 * PATIENCE):
        """Waits for the result, and raises the library's error."""
        assert wait([self], seconds).done, f"{self.command} has not ended after {seconds} s"
        return self.result()

    def failure(self, seconds=2 * PATIENCE):
        """Waits for the end, and returns the library's error, or None."""
        try:
            self.value(seconds)
        except Failure as failure:
            return failure
        return None

    def reason(self, seconds=2 * PATIENCE):
        """Waits for the end, and returns the reason of the error, or "ok"."""
        failure = self.failure(seconds)
        return failure.reason if failure else "ok"

    def wait_for_items(self, condition, what):
        eventually(
            lambda: condition(self.items) or self.done(), lambda: f"{what}; the last items are {self.items[-3:]}"
        )
        assert condition(self.items), f"{self.command} has ended with {self.failure()!r} before {what}"


def outcomes(calls):
    """Counts calls by "ok", "pending" or the reason of their error."""
    return Counter(call.reason() if call.done() else "pending" for call in calls)


def expect_success(calls, seconds=2 * PATIENCE):
    wait(calls, seconds)
    errors = [call.exception() for call in calls if call.done() and call.exception()]
    assert outcomes(calls) == {"ok": len(calls)}, f"{calls[0].command}: {dict(outcomes(calls))}, such as {errors[:1]}"


class Client:
    """A process of an adapter, which has at most one client of its library."""

    def __init__(self, command, variables, log):
        self.numbers, self.calls, self.sending = itertools.count(1), {}, threading.Lock()
        self.has_exited = False
        with open(log, "ab") as errors:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": errors}
            self.process = subprocess.Popen(command, env=variables, text=True, **pipes)
        threading.Thread(target=self.receive, daemon=True).start()

    def receive(self):
        for line in self.process.stdout:
            match json.loads(line):
                case {"id": number, "item": item}:
                    # A watch can report a last item after its end.
                    if call := self.calls.get(number):
                        call.items.append(item)
                case {"id": number, "error": {"reason": "unsupported", "message": what}}:
                    self.calls.pop(number).set_exception(Unsupported(what))
                case {"id": number, "error": error}:
                    self.calls.pop(number).set_exception(Failure(**error))
                case {"id": number, "result": result}:
                    self.calls.pop(number).set_result(result)

        self.has_exited = True
        for call in list(self.calls.values()):
            call.set_exception(RuntimeError(f"the adapter has exited with {self.process.wait()}"))

    def begin(self, command, **arguments):
        """Sends a command, and does not wait for it. Its timeout is generous, unless `timeout` says otherwise."""
        with self.sending:
            assert not self.has_exited, f"the adapter has exited with {self.process.wait()}"
            call = Call(next(self.numbers), command)
            self.calls[call.number] = call
            request = {"id": call.number, "command": command, "timeout": PATIENCE, **arguments}
            print(
                json.dumps({name: value for name, value in request.items() if value is not None}),
                file=self.process.stdin,
            )
            self.process.stdin.flush()
        return call

    def do(self, command, **arguments):
        """Returns the result of a command, or raises its error."""
        return self.begin(command, **arguments).value()

    def begin_lock(self, name, ttl=10, timeout=None, **mode):
        """Waits in the background, by default without a limit. The call's number names the lock in later commands."""
        return self.begin("lock", key=name, ttl=ttl, timeout=timeout, **mode)

    def lock(self, name, ttl=10):
        call = self.begin_lock(name, ttl, PATIENCE)
        call.value()
        return call.number

    def watch(self, prefix, start=None, **options):
        """Returns a watch that has reached its documented start. Its further items are the keys of its events."""
        call = self.begin("watch", key=prefix, revision=start, **options)
        call.wait_for_items(bool, "the watch has started")
        assert call.items.pop(0) == "started"
        return call

    def expect_held(self, lock):
        """Checks that both the library and the cluster consider a lock held."""
        assert self.do("held", lock=lock), f"the lock is lost: {self.begin('unlock', lock=lock).failure()}"
        self.do("put", key="guarded", lock=lock)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOWAIT)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def end(self):
        self.process.kill()
        self.process.wait()

    def traffic(self, direction):
        """Returns the bytes that the library's host has sent (`upload`) or received (`download`)."""
        counters = Path(f"/proc/{self.process.pid}/net/dev").read_text().partition("eth0:")[2].split()
        return int(counters[8 if direction == "upload" else 0])

    def connections(self):
        """Returns the unread bytes of each established TCP connection of the library's host, by its local port."""
        tables = (Path(f"/proc/{self.process.pid}/net/{name}") for name in ("tcp", "tcp6"))
        rows = [line.split() for table in tables if table.exists() for line in table.read_text().splitlines()[1:]]
        return {int(row[1][-4:], 16): int(row[4][-8:], 16) for row in rows if row[3] == "01"}


class Library:
    """One library's part in a row. Its keys should begin with its name, because it may share the cluster."""

    def __init__(self, name, command, cluster):
        self.name, self.host, self.cluster = name, HOSTS[name], cluster
        self.command, self.clients = cluster.network.on(self.host, *command), []

    def __str__(self):
        return self.name

    def log_lines(self):
        """Returns what the library's clients have logged."""
        return Path(f"{self}.log").read_text(errors="replace").splitlines()

    def start(self, variables):
        """Starts an adapter with exactly these variables. It has no client yet."""
        self.clients.append(Client(self.command, {"PATH": os.environ["PATH"], **variables}, f"{self}.log"))
        return self.clients[-1]

    def connect(self, endpoints=None, **variables):
        """Starts an adapter with a client. `variables` are named without QUORATE_."""
        variables = {"ENDPOINTS": ",".join(endpoints or self.cluster.endpoints), **variables}
        client = self.start(self.cluster.settings | {f"QUORATE_{name}": value for name, value in variables.items()})
        client.do("connect")
        return client

    def end(self):
        for client in self.clients:
            client.end()
