"""A store whose servers keep one file for each key, in a directory that they share. Its argument names a behaviour."""

import json
import os
import socket
import socketserver
import sys
import threading
import time
import zlib
from pathlib import Path

BEHAVIOUR, MEMBER, STARTED = sys.argv[1], int(os.environ["TORTURE_ID"]), time.time()
OWN = Path(os.environ["TORTURE_DIR"])
KEYS = OWN if BEHAVIOUR.endswith("damage") else Path("keys")
IS_RESTART = (OWN / "started").exists()
heard = heard_of_first = STARTED


def load(path):
    """Returns a file's value, or None if its checksum is wrong."""
    value, _, checksum = path.read_bytes().rpartition(b" ")
    return value.decode() if checksum == b"%d" % zlib.crc32(value) else None


def respond(request):
    path = KEYS / ("key-" + request.get("key", "").replace("/", "-"))

    if BEHAVIOUR == "deposed-late" and time.time() - heard > 7:
        for unreplicated in [path for path in KEYS.iterdir() if path.stat().st_mtime > heard]:
            unreplicated.unlink(missing_ok=True)
        return {"outcome": "fail", "error": "not the leader"}
    if BEHAVIOUR == "semi-synchronous" and 0.5 < time.time() - heard < 2:
        return {"outcome": "info", "error": "no replica has answered"}
    if BEHAVIOUR == "elects" and request["f"] != "start":
        # Member 1 leads as long as it is heard, and member 2 a while after that.
        leads = time.time() - heard < 0.5 if MEMBER == 1 else MEMBER == 2 and time.time() - heard_of_first > 2
        if not leads:
            return {"outcome": "fail", "error": "not the leader"}
    if BEHAVIOUR == "read-only-after-restart" and IS_RESTART and request["f"] == "write":
        return {"outcome": "fail", "error": "read-only"}
    if BEHAVIOUR == "slow-recovery" and IS_RESTART and time.time() - STARTED < 3:
        return {"outcome": "fail", "error": "recovering"}
    if BEHAVIOUR == "third-refuses" and MEMBER == 3 and request["f"] != "start":
        return {"outcome": "fail", "error": "not the leader"}
    if BEHAVIOUR == "third-breaks" and MEMBER == 3 and IS_RESTART:
        return {"outcome": "fail", "error": "no such table"}

    if request["f"] == "write":
        # The file appears whole, even if the server is killed.
        value, draft = request["value"].encode(), Path(f"draft-{path.name}")
        draft.write_bytes(b"%s %d" % (value, zlib.crc32(value)))
        draft.rename(path)
    if request["f"] == "read" and path.exists():
        if BEHAVIOUR == "exits-on-damage" and load(path) is None:
            os._exit(1)
        is_forgotten = BEHAVIOUR == "third-forgets" and MEMBER == 3 and path.stat().st_mtime < STARTED
        is_late = BEHAVIOUR == "third-lags" and MEMBER == 3 and path.stat().st_mtime > STARTED + 2
        is_recent = BEHAVIOUR == "eventual" and path.stat().st_mtime > time.time() - 0.5
        return {"value": None if is_forgotten or is_late or is_recent else load(path)}
    return {"value": None}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(json.dumps(respond(json.loads(self.rfile.readline()))).encode())


def exchange_heartbeats():
    global heard, heard_of_first
    peers = socket.socket(type=socket.SOCK_DGRAM)
    peers.bind(("", 7001))
    peers.setblocking(False)

    while True:
        for peer in set(os.environ["TORTURE_ADDRESSES"].split()) - {os.environ["TORTURE_ADDRESS"]}:
            peers.sendto(b"%d" % MEMBER, (peer, 7001))
        try:
            while sender := peers.recv(4):
                heard = time.time()
                if sender == b"1":
                    heard_of_first = heard
        except BlockingIOError:
            time.sleep(0.1)


KEYS.mkdir(exist_ok=True)
(OWN / "started").touch()
if BEHAVIOUR.startswith(("refuses", "removes")):
    for damaged in [path for path in KEYS.glob("key-*") if load(path) is None]:
        if BEHAVIOUR == "removes-damage":
            damaged.unlink()
        sys.exit(f"{damaged} is damaged")

threading.Thread(target=exchange_heartbeats, daemon=True).start()
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 7000), Handler).serve_forever()
