"""Compares the Python package with aetcd and PySyncObj, in operations per second: `make bench-python`.

Both clients use asyncio and the same three members, and aetcd talks to the leader. Each embedded cluster has three
processes, and its leader writes. Quorate syncs each put to disk. PySyncObj keeps a journal, but does not sync it.
"""

import argparse
import asyncio
import multiprocessing
import os
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import aetcd
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict

import quorate
from quorate.testing import program

TASKS = (1, 64)
VALUE = b"x" * 100

Operation = Callable[[bytes], Awaitable[object]]
Member = Callable[[int, list[str], Path], Coroutine[Any, Any, Operation]]
"""Starts one of three members, and returns its put once that member leads."""


async def rate(operation: Operation, tasks: int, seconds: float) -> float:
    async def repeat(key: bytes) -> int:
        done = 0
        while time.monotonic() - began < seconds:
            await operation(key)
            done += 1
        return done

    keys = [b"bench/%d" % task for task in range(tasks)]
    await asyncio.gather(*map(operation, keys))
    began = time.monotonic()
    return sum(await asyncio.gather(*map(repeat, keys))) / (time.monotonic() - began)


async def rates(operation: Operation, seconds: float) -> list[float]:
    return [await rate(operation, tasks, seconds) for tasks in TASKS]


def report(what: str, peer: str, ours: list[float], theirs: list[float]) -> None:
    for tasks, our, their in zip(TASKS, ours, theirs, strict=True):
        print(f"| {what} | {tasks} | {our:,.0f} | {peer} | {their:,.0f} | {our / their:.1f} |", flush=True)


async def compare_clients(endpoints: list[str], seconds: float) -> None:
    async with quorate.aio.connect(endpoints) as store:
        leader = (await store.get("bench", route="leader")).evidence.served_by
        host, port = endpoints[leader - 1].split(":")
        async with aetcd.Client(host, int(port)) as etcd:
            ours, theirs = partial(store.put, value=VALUE), partial(etcd.put, value=VALUE)
            report("put", "aetcd", await rates(ours, seconds), await rates(theirs, seconds))
            gets = await rates(etcd.get, seconds)
            report("get from any member", "aetcd", await rates(store.get, seconds), gets)
            report("get from the leader", "aetcd", await rates(partial(store.get, route="leader"), seconds), gets)


async def quorate_member(index: int, peers: list[str], data: Path) -> Operation:
    members = {number: {"peer": peer} for number, peer in enumerate(peers, 1)}
    node = await quorate.aio.Node.start(data, id=index + 1, members=members)
    while (await node.status()).role != "leader":
        await asyncio.sleep(0.2)
    return partial(node.put, value=VALUE)


async def pysyncobj_member(index: int, peers: list[str], data: Path, **settings: object) -> Operation:
    values, loop = ReplDict(), asyncio.get_running_loop()
    conf = SyncObjConf(journalFile=f"{data}.journal", fullDumpFile=f"{data}.dump", **settings)
    node = SyncObj(peers[index], peers[:index] + peers[index + 1 :], conf, consumers=[values])
    while node.getStatus()["leader"] != node.selfNode:
        await asyncio.sleep(0.2)

    async def put(key: bytes) -> None:
        done = loop.create_future()
        values.set(key, VALUE, callback=lambda _, reason: loop.call_soon_threadsafe(done.set_result, reason))
        if await done != FAIL_REASON.SUCCESS:
            raise RuntimeError(f"PySyncObj failed with reason {done.result()}")

    return put


def run_member(start: Member, peers: list[str], data: str, seconds: float, index: int) -> list[float]:
    async def measure() -> list[float]:
        return await rates(await start(index, peers, Path(data, str(index))), seconds)

    return asyncio.run(measure())


def embedded_rates(start: Member, seconds: float) -> list[float]:
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        peers = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]
    with TemporaryDirectory() as data, multiprocessing.get_context("spawn").Pool(3) as pool:
        return pool.imap_unordered(partial(run_member, start, peers, data, seconds), range(3)).next(30 + 2 * seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2, help="the time for each figure (default: 2)")
    parser.add_argument("--in-cluster", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.in_cluster:
        asyncio.run(compare_clients(os.environ["QUORATE_ENDPOINTS"].split(","), options.seconds))
        return
    print("| operation | tasks | Quorate | peer | its rate | ratio |\n|---|---|---|---|---|---|", flush=True)
    subprocess.run(
        [program(), "cluster", "run", "--direct", "--", sys.executable, *sys.argv, "--in-cluster"], check=True
    )
    ours = embedded_rates(quorate_member, options.seconds)
    report("embedded put", "PySyncObj", ours, embedded_rates(pysyncobj_member, options.seconds))
    unbatched = partial(pysyncobj_member, appendEntriesUseBatch=False)
    report("embedded put", "PySyncObj without batching", ours, embedded_rates(unbatched, options.seconds))


if __name__ == "__main__":
    main()
