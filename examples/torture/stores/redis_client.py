"""A client of Redis for `quorate torture`. With the argument `sentinel`, the endpoints are Sentinels."""

import json
import os
import sys
import time
from contextlib import suppress
from typing import Any

from redis import Redis, RedisError, Sentinel
from redis.backoff import NoBackoff
from redis.retry import Retry

# A lock is a key that expires. Its value is the fencing token.
ACQUIRE = """if redis.call('exists', KEYS[1]) == 1 then return 0 end
local token = redis.call('incr', KEYS[2])
redis.call('set', KEYS[1], token, 'ex', ARGV[1])
return token"""

RUN_IF = """if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call(ARGV[2], KEYS[2], unpack(ARGV, 3))
return 1"""


class Client:
    def __init__(self) -> None:
        host, port = os.environ["QUORATE_ENDPOINTS"].split(",")[0].split(":")
        # A retry could apply a write twice.
        options: dict[str, Any] = {"decode_responses": True, "socket_timeout": 15, "retry": Retry(NoBackoff(), 0)}
        if "sentinel" in sys.argv:
            self.sentinel = Sentinel([(host, int(port))])
            self.redis = self.sentinel.master_for("main", **options)
        else:
            self.redis = Redis(host, int(port), **options)

    def run_if(self, guard: str, expected: str | int, command: str, key: str, *arguments: str | int) -> bool:
        """Runs a command atomically, if the key `guard` has the expected value."""
        return bool(self.redis.eval(RUN_IF, 2, guard, key, expected, command, *arguments))

    def run(self, request: dict[str, Any]) -> dict[str, Any]:
        key, lock, token = request.get("key", ""), request.get("lock", ""), request.get("token", 0)
        sent = time.monotonic()
        match request["f"]:
            case "start" if "sentinel" in sys.argv:
                # This fails until the Sentinels have found each other, and the test then asks again.
                self.sentinel.sentinels[0].execute_command("sentinel", "ckquorum", "main")
            case "read":
                return {"value": self.redis.get(key)}
            case "write":
                self.redis.set(key, request["value"])
            case "cas":
                return {"swapped": self.run_if(key, request["old"], "set", key, request["new"])}
            case "acquire":
                self.ttl, self.renewed = request["ttl"], sent
                token = self.redis.eval(ACQUIRE, 2, lock, f"{lock}/tokens", self.ttl)
                return {"token": token} if token else {"outcome": "fail", "error": "the lock is taken"}
            case "held":
                with suppress(RedisError):
                    if self.run_if(lock, token, "expire", lock, self.ttl):
                        self.renewed = sent
                return {"held": time.monotonic() < self.renewed + 0.95 * self.ttl}
            case "guarded":
                return {"done": self.run_if(lock, token, "set", key, request["value"])}
            case "release":
                self.run_if(lock, token, "del", lock)
        return {}


client = Client()
for request in map(json.loads, sys.stdin):
    try:
        answer = client.run(request)
    except RedisError as error:
        answer = {"outcome": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)
