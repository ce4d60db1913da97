"""A cluster of real processes for a test. With pytest, use the fixture `quorate_cluster`."""

from __future__ import annotations

import json
import os
import subprocess
from importlib import metadata
from pathlib import Path
from typing import Any, Literal

from . import aio
from ._blocking import Client
from ._calls import block
from ._client import BaseClient, tls_from
from ._process import close

__all__ = ["Cluster", "program"]

Member = int | Literal["leader"]


def program() -> Path:
    """Finds the program `quorate` that was installed with this package, even if it is not on the PATH."""
    recorded = [Path(file.locate()) for file in metadata.files("quorate") or () if file.name == "quorate"]
    # `pip install --target` puts it beside the package, and records another place.
    for path in [Path(__file__).parent.parent / "bin" / "quorate", *recorded]:
        if path.is_file():
            return path.resolve()
    raise FileNotFoundError("the program quorate is missing: install the package again")


class Cluster:
    """Three or five members on free ports, with ids from 1. They end with `close`, or when this process dies.

    Each fault returns once it has taken effect. Data and logs are deleted, unless `directory` names a place for them.
    """

    endpoints: list[str]
    """The members' addresses, in the order of their ids."""
    env: dict[str, str]
    """An environment in which `quorate.connect()` and the program reach this cluster."""

    def __init__(self, nodes: int = 3, *, tls: bool = False, directory: str | os.PathLike[str] | None = None) -> None:
        self._program, self._pid = program(), os.getpid()
        self._clients: list[BaseClient] = []
        # The developer's own variables may describe a real cluster.
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        options = [f"--nodes={nodes}", *(["--tls"] if tls else []), *(["--dir", directory] if directory else [])]
        report_and_wait = '"$0" cluster status -o json && read -r line'
        self._process = subprocess.Popen(
            [self._program, "cluster", "run", *options, "--", "sh", "-c", report_and_wait, self._program],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=self.env,
            text=True,
            # After Ctrl-C, the test's clean-up still needs the cluster.
            start_new_session=True,
        )
        assert self._process.stdout
        if not (line := self._process.stdout.readline()):
            raise RuntimeError(f"the cluster did not start: {self._process.communicate()[1].strip()}")
        status = json.loads(line)
        self.endpoints = status["endpoints"]
        self.env |= status["variables"] | {"QUORATE_CLUSTER_DIR": status["dir"]}

    def connect(self, **options: Any) -> Client:
        """Returns a new client, which is closed with the cluster. `options` go to `quorate.connect`."""
        self._clients.append(client := Client(**self._defaults() | options))
        return client

    def connect_async(self, **options: Any) -> aio.Client:
        """Returns a new client for asyncio, like `connect`."""
        self._clients.append(client := aio.Client(**self._defaults() | options))
        return client

    def leader(self) -> int | None:
        """Returns the id of the leader, or None while there is none."""
        leader: int | None = self._cluster("status")["leader"]
        return leader

    def kill(self, member: Member) -> int:
        """Kills a member with SIGKILL, and returns its id."""
        return int(self._cluster("kill", member)["id"])

    def restart(self, member: Member) -> int:
        """Starts a member again, and returns its id. Waits until it is ready, unless a majority is still down."""
        return int(self._cluster("restart", member)["id"])

    def pause(self, member: Member) -> int:
        """Stops a member with SIGSTOP, and returns its id."""
        return int(self._cluster("pause", member)["id"])

    def resume(self, member: int) -> None:
        """Lets a paused member continue."""
        self._cluster("resume", member)

    def isolate(self, member: Member) -> int:
        """Cuts a member off from the others, and returns its id. Clients still reach it."""
        return int(self._cluster("isolate", member)["id"])

    def heal(self) -> None:
        """Restores all links, and waits until the isolated members have caught up."""
        self._cluster("heal")

    def run(self, *arguments: str) -> str:
        """Runs the program on this cluster, as in `run("role", "add", "shop")`, and returns its output."""
        done = subprocess.run(
            [self._program, *arguments], env=self.env, input="", capture_output=True, text=True, check=False
        )
        if done.returncode:
            raise RuntimeError(f"`quorate {' '.join(arguments)}` failed: {(done.stderr or done.stdout).strip()}")
        return done.stdout

    def close(self) -> None:
        """Closes the clients, and ends the members."""
        if self._pid != os.getpid() or self._process.returncode is not None:
            return
        try:
            for closing in [close(client._store) for client in self._clients]:
                block(closing)
        finally:
            # Closing the pipe would not do while a forked child has it open too.
            self._process.communicate("\n")

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _defaults(self) -> dict[str, Any]:
        return {"endpoints": self.endpoints, "tls": tls_from(self.env.get)}

    def _cluster(self, *arguments: str | int) -> Any:
        return json.loads(self.run("cluster", *map(str, arguments), "-o", "json"))
