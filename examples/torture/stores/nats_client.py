"""A client of NATS JetStream for `quorate torture`, for the workload `set`. A key is a subject of one stream."""

import asyncio
import json
import os
import sys
from typing import Any

import nats
from nats.js.errors import NotFoundError

STREAM = "torture"
TIMEOUT_S = 1

# NATS gives a direct read to a random replica. This many reads are likely to reach all three.
DIRECT_READS = 6

# The error code for a subject without a message. A direct read reports that without a code.
NO_MESSAGE = 10037


async def last_value(jetstream: Any, subject: str, direct: bool) -> str | None:
    try:
        message = await jetstream.get_last_msg(STREAM, subject, direct=direct)
    except NotFoundError as error:
        if error.err_code in (None, NO_MESSAGE):
            return None
        raise
    return str(message.data.decode())


class Client:
    def __init__(self) -> None:
        self.connection: Any = None
        self.written: set[str] = set()

    async def jetstream(self) -> Any:
        if self.connection is None or self.connection.is_closed:
            server = os.environ["QUORATE_ENDPOINTS"].split(",")[0]
            self.connection = await asyncio.wait_for(nats.connect(server, allow_reconnect=False), TIMEOUT_S)
        return self.connection.jetstream(timeout=TIMEOUT_S)

    async def read(self, jetstream: Any, subject: str) -> str | None:
        # A replica may lag, so a fresh write is read from the leader.
        if subject in self.written:
            return await last_value(jetstream, subject, direct=False)

        # This is a final read. The replicas have caught up by now, so each of them must have the message.
        values = await asyncio.gather(*(last_value(jetstream, subject, direct=True) for _ in range(DIRECT_READS)))
        return None if None in values else values[0]

    async def run(self, request: dict[str, Any]) -> dict[str, Any]:
        jetstream = await self.jetstream()
        subject = "keys." + request.get("key", "").replace(".", "_")
        match request["f"]:
            case "start":
                await jetstream.add_stream(name=STREAM, subjects=["keys.>"], num_replicas=3, allow_direct=True)
            case "read":
                return {"value": await self.read(jetstream, subject)}
            case "write":
                self.written.add(subject)
                await jetstream.publish(subject, request["value"].encode())
            case unknown:
                raise NotImplementedError(unknown)
        return {}


async def main() -> None:
    client = Client()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        try:
            answer = await client.run(request)
        except (nats.errors.Error, OSError) as error:
            answer = {"outcome": "info", "error": repr(error)}
        print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)


asyncio.run(main())
