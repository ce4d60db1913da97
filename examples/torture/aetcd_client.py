"""A client for `quorate torture --client`, on aetcd. It ends up with two holders of one lock.

aetcd neither renews a lock nor fails over. This client adds the usual task that renews the lock, and trusts the lock
while that task runs. But a renewal waits for a paused member without end, and meanwhile the lock expires.
"""

import asyncio
import json
import os
import sys
from typing import Any

import aetcd


class Client:
    def __init__(self) -> None:
        host, port = os.environ["QUORATE_ENDPOINTS"].split(",")[0].rsplit(":", 1)
        self.etcd = aetcd.Client(host, int(port))

    async def renew(self) -> None:
        while (await self.lock.refresh()).TTL > 0:
            await asyncio.sleep(self.lock.ttl / 3)

    async def run(self, request: dict[str, Any]) -> dict[str, Any]:
        etcd, txn = self.etcd, self.etcd.transactions
        text = {name: str(value).encode() for name, value in request.items()}
        match request["f"]:
            case "read":
                found = await etcd.get(text["key"])
                return {"value": found.value.decode() if found else None}
            case "write":
                await etcd.put(text["key"], text["value"])
            case "cas":
                return {"swapped": await etcd.replace(text["key"], text["old"], text["new"])}
            case "acquire":
                self.lock = etcd.lock(text["lock"], request["ttl"])
                if not await self.lock.acquire(request["wait"]):
                    return {"outcome": "fail", "error": "the lock is taken"}
                self.renewal = asyncio.create_task(self.renew())
                return {"token": self.lock.revision}
            case "held":
                return {"held": not self.renewal.done()}
            case "guarded":
                guard = txn.create(text["lock"]) == request["token"]
                done, _ = await etcd.transaction([guard], [txn.put(text["key"], text["value"])], [])
                return {"done": done}
            case "release":
                self.renewal.cancel()
                await self.lock.release()
        return {}


async def main() -> None:
    client = Client()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        try:
            answer = await asyncio.wait_for(client.run(request), 2 + request.get("wait", 0))
        except (aetcd.ClientError, TimeoutError) as error:
            answer = {"outcome": "info", "error": repr(error)}
        print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)


asyncio.run(main())
