"""A client of ZooKeeper for `quorate torture`. With the argument `sync`, it syncs before each read."""

import json
import os
import sys
from contextlib import suppress
from typing import Any

from kazoo import exceptions
from kazoo.client import KazooClient

# Each process gets the endpoints in another order, so every server has a client.
zookeeper = KazooClient(os.environ["QUORATE_ENDPOINTS"], randomize_hosts=False)
zookeeper.start()


def read(path: str) -> tuple[str | None, int]:
    """Returns the value and its version."""
    if "sync" in sys.argv:
        zookeeper.sync(path)
    with suppress(exceptions.NoNodeError):
        value, stat = zookeeper.get(path)
        return value.decode(), stat.version
    return None, 0


def run(request: dict[str, Any]) -> dict[str, Any]:
    path = "/" + request.get("key", "").replace("/", "-")
    match request["f"]:
        case "read":
            return {"value": read(path)[0]}
        case "write":
            try:
                zookeeper.create(path, request["value"].encode())
            except exceptions.NodeExistsError:
                zookeeper.set(path, request["value"].encode())
        case "cas":
            # ZooKeeper compares versions. The test never writes a value twice, so a new version has another value.
            value, version = read(path)
            with suppress(exceptions.BadVersionError):
                if value == request["old"]:
                    zookeeper.set(path, request["new"].encode(), version)
                    return {"swapped": True}
            return {"swapped": False}
    return {}


for request in map(json.loads, sys.stdin):
    try:
        answer = run(request)
    except exceptions.KazooException as error:
        answer = {"outcome": "info", "error": repr(error)}
    print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)
