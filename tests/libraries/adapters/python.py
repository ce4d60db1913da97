"""Lets the libraries' suite drive the Python package. tests/libraries/README.md describes the protocol."""

import asyncio
import json
import os
import sys
import time
from dataclasses import dataclass, field

import quorate

STEP_SECONDS = 0.05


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
        guards = [self.locks[request.lock].guard] if request.lock else []
        options = {"ttl": request.ttl, "guards": guards, "timeout": request.timeout}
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

    async def list(self, request):
        answer = await self.client.range(quorate.Prefix(request.key), timeout=request.timeout)
        return [pair.key.decode() for pair in answer.kvs]

    async def txn(self, request):
        operations = [*map(quorate.Get, request.gets), *(quorate.Put(key, "x") for key in request.puts)]
        answer = await self.client.txn(then=operations, timeout=request.timeout)
        return [len(result.kvs[0].value) if result.kvs else None for result in answer.results[: len(request.gets)]]

    # Locks and elections

    async def lock(self, request):
        self.locks[request.id] = await self.client.lock(request.key, ttl=request.ttl, wait=request.timeout).acquire()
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

    # Watches

    async def watch(self, request):
        events = await self.client.watch(quorate.Prefix(request.key), from_revision=request.revision)
        request.respond(item="started")
        async for event in events:
            request.respond(item=event.kv.key.decode())

    async def mirror(self, request):
        mirror, reported = await self.client.mirror(request.key), None
        while True:
            if (is_in_contact := mirror.is_in_contact) != reported:
                request.respond(item=(reported := is_in_contact))
            await asyncio.sleep(STEP_SECONDS)


async def run(commands, request):
    if not hasattr(Commands, request.command):
        return request.fail("unsupported", request.command)
    try:
        request.respond(result=await getattr(commands, request.command)(request))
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
