"""A correct client for `quorate torture --client`. It uses etcd's JSON gateway, and only the standard library."""

import json
import os
import sys
import time
from base64 import b64decode, b64encode
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any

ENDPOINTS = os.environ["QUORATE_ENDPOINTS"].split(",")


def call(path: str, **body: Any) -> Any:
    """Makes one attempt, because a second could apply a write twice. After a failure, the next member is used."""
    try:
        with closing(HTTPConnection(ENDPOINTS[0], timeout=0.5)) as member:
            member.request("POST", f"/v3/{path}", json.dumps(body))
            response = member.getresponse()
            answer = json.load(response)
        if response.status != 200 or "error" in answer:
            raise OSError(answer)
        return answer
    except (OSError, HTTPException, ValueError) as error:
        ENDPOINTS.append(ENDPOINTS.pop(0))
        raise OSError(error) from error


def put_if(compare: dict[str, Any], **put: Any) -> int:
    """Returns the revision of the write, or 0 if the comparison fails."""
    answer = call("kv/txn", compare=[compare], success=[{"request_put": put}])
    return int(answer["header"]["revision"]) if answer.get("succeeded") else 0


class Client:
    def run(self, request: dict[str, Any]) -> dict[str, Any]:
        text = {name: b64encode(str(value).encode()).decode() for name, value in request.items()}
        key, value, lock, sent = text.get("key"), text.get("value"), text.get("lock"), time.monotonic()
        guard = {"key": lock, "target": "CREATE", "create_revision": request.get("token", 0)}
        match request["f"]:
            case "read":
                found = call("kv/range", key=key).get("kvs")
                return {"value": b64decode(found[0]["value"]).decode() if found else None}
            case "write":
                call("kv/put", key=key, value=value)
            case "cas":
                compare = {"key": key, "target": "VALUE", "value": text["old"]}
                return {"swapped": put_if(compare, key=key, value=text["new"]) > 0}
            case "acquire":
                self.ttl, self.renewed = request["ttl"], sent
                self.lease = call("lease/grant", TTL=self.ttl)["ID"]
                token = put_if(guard, key=lock, lease=self.lease)
                return {"token": token} if token else {"outcome": "fail", "error": "the lock is taken"}
            case "held":
                with suppress(OSError):
                    if sent > self.renewed + 0.3 and call("lease/keepalive", ID=self.lease)["result"].get("TTL"):
                        self.renewed = sent
                # The lease counts from before its renewal was sent, and the member's clock may be 5 % fast.
                return {"held": time.monotonic() < self.renewed + 0.95 * self.ttl}
            case "guarded":
                return {"done": put_if(guard, key=key, value=value) > 0}
            case "release":
                call("lease/revoke", ID=self.lease)
        return {}


client = Client()
for request in map(json.loads, sys.stdin):
    try:
        answer = client.run(request)
    except OSError as error:
        answer = {"outcome": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], "outcome": "ok"} | answer), flush=True)
