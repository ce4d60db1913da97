"""Lets the libraries' suite drive the Python package. tests/libraries/README.md describes the protocol."""

import asyncio
import json
import os
import sys
import time
from dataclasses import dataclass, field

import quorate

STEP_SECONDS = 0.05


class Unsupported(Exception):
    """The package lacks the argument that this exception names."""


@dataclass
class Request:
    """A command, with the arguments of all commands. Times are in seconds."""

    id: int
    command: str
    timeout: float | None = None
    cluster_id: str | None = None
    key: str = ""
    size: int = 1
    ttl: float | None = None
    lock: int | None = None
    level: str = "linearizable"
    route: str = "any"
    revision: int = 0
    gets: list[str] = field(default_factory=list)
    puts: list[str] = field(default_factory=list)
    lease: int = 0
    request_id: str | None = None
    end: str | None = None
    limit: int = 0
    descending: bool = False
    keys_only: bool = False
    shared: bool = False
    permits: int | None = None
    previous: bool = False
    delay: float = 0

    @property
    def keys(self):
        return quorate.Interval(self.key, self.end) if self.end else quorate.Prefix(self.key)

    def respond(self, **fields):
        print(json.dumps({"id": self.id, **fields}), flush=True)

    def fail(self, reason, message, maybe_applied=False):
        self.respond(error={"reason": reason, "message": message, "maybe_applied": maybe_applied})


class Commands:
    """Each method is a command."""

    def __init__(self):
        self.client = None
        # The locks, by the id of the command that has taken them.
        self.locks = {}

    async def connect(self, request):
        options = {"cluster_id": int(request.cluster_id)} if request.cluster_id else {}
        self.client = quorate.aio.connect(**options)

    async def close(self, _request):
        await self.client.close()

    async def tasks(self, _request):
        return len(os.listdir("/proc/self/task")) + len(asyncio.all_tasks())

    # Keys

    async def put(self, request):
        if request.request_id:
            raise Unsupported("request_id")

        guards = [self.locks[request.lock].guard] if request.lock else []
        options = {"ttl": request.ttl, "lease": request.lease, "guards": guards, "timeout": request.timeout}
        return (await self.client.put(request.key, b"x" * request.size, **options)).header.revision

    async def get(self, request):
        options = {"bounded": {"max_age": 60}, "session": {"min_revision": 1}}.get(request.level, {})
        options |= {"route": request.route, "revision": request.revision, "timeout": request.timeout}
        answer = await self.client.get(request.key, consistency=request.level, **options)
        evidence = answer.evidence
        return {
            "size": len(answer.value) if answer else None,
            "member": evidence.served_by,
            "evidence": {"level": evidence.level_served, "mechanism": evidence.mechanism, "role": evidence.role},
        }

    async def txn(self, request):
        if request.ttl:
            raise Unsupported("ttl")

        operations = [*map(quorate.Get, request.gets), *(quorate.Put(key, "x", request.lease) for key in request.puts)]
        answer = await self.client.txn(then=operations, timeout=request.timeout)
        return [len(result.kvs[0].value) if result.kvs else None for result in answer.results[: len(request.gets)]]

    async def increment(self, request):
        return (await self.client.update(request.key, lambda old: str(int(old) + 1), timeout=request.timeout)).text

    # Ranges

    async def list(self, request):
        options = {"limit": request.limit, "descending": request.descending, "keys_only": request.keys_only}
        answer = await self.client.range(request.keys, timeout=request.timeout, **options)
        return [(pair.key.decode(), pair.text) for pair in answer.kvs]

    async def stream(self, request):
        pairs = await self.client.scan(request.keys, timeout=request.timeout)
        return [(pair.key.decode(), pair.text) async for pair in pairs]

    async def count(self, request):
        return (await self.client.range(request.keys, limit=1, timeout=request.timeout)).count

    async def delete(self, request):
        return (await self.client.delete(request.keys, timeout=request.timeout)).deleted

    # Leases

    async def lease(self, request):
        lease = await self.client.lease(request.ttl).acquire()
        request.respond(item=lease.id)
        await lease.ended()

    async def register(self, request):
        await self.client.register(request.key, "x", ttl=request.ttl)

    # Locks and elections

    async def lock(self, request):
        options = {"ttl": request.ttl, "wait": request.timeout, "shared": request.shared, "permits": request.permits}
        self.locks[request.id] = await self.client.lock(request.key, **options).acquire()
        return self.locks[request.id].token

    async def unlock(self, request):
        await self.locks.pop(request.lock).release()

    async def held(self, request):
        return self.locks[request.lock].held

    async def work(self, request):
        last_step = None
        while True:
            now = time.time()
            if not self.locks[request.lock].held:
                return last_step

            if last_step is None:
                request.respond(item="started")
            last_step = now
            await asyncio.sleep(STEP_SECONDS)

    async def lead(self, request):
        async def serve(term):
            request.respond(item=term.token)
            await term.sleep()

        await self.client.lead(request.key, serve, ttl=request.ttl)

    async def observe(self, request):
        async for leader in await self.client.observe(request.key):
            request.respond(item=(leader.kv.create_revision, leader.text) if leader else None)

    # Watches

    async def watch(self, request):
        events = await self.client.watch(request.keys, from_revision=request.revision, prev_kv=request.previous)
        request.respond(item="started")
        await asyncio.sleep(request.delay)

        async for event in events:
            key = event.kv.key.decode()
            request.respond(item=(key, event.prev_kv.text) if event.prev_kv else key)

    async def mirror(self, request):
        mirror, reported = await self.client.mirror(request.key), None
        while True:
            if (is_in_contact := mirror.is_in_contact) != reported:
                request.respond(item=(reported := is_in_contact))
            await asyncio.sleep(STEP_SECONDS)

    async def snapshots(self, request):
        async for snapshot in await self.client.mirror(request.key):
            request.respond(item=[(key.decode(), value.decode()) for key, value in snapshot.items()])


async def run(commands, request):
    if not hasattr(Commands, request.command):
        return request.fail("unsupported", request.command)
    try:
        request.respond(result=await getattr(commands, request.command)(request))
    except Unsupported as argument:
        request.fail("unsupported", str(argument))
    except quorate.Error as error:
        request.fail(error.reason, str(error), isinstance(error, quorate.UnknownOutcome))


async def serve():
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)

    # Any other exception than the library's ends the group and the adapter, so it cannot pass for a rejection.
    commands = Commands()
    async with asyncio.TaskGroup() as running:
        async for line in lines:
            running.create_task(run(commands, Request(**json.loads(line))))
        os._exit(0)


asyncio.run(serve())
