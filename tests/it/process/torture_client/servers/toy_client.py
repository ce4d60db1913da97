"""A client of toy_server.py. It reaches its first server by name, or else the server that its argument names."""

import json
import os
import socket
import sys

address = os.environ["QUORATE_ENDPOINTS"].split(":")[0]
host = sys.argv[1] if sys.argv[1:] else f"node{address[-1]}"

for line in sys.stdin:
    try:
        with socket.create_connection((host, 7000), 3) as server:
            server.sendall(line.encode())
            answer = json.load(server.makefile())
    except (OSError, ValueError) as error:
        answer = {"outcome": "info", "error": repr(error)}
    print(json.dumps({"id": json.loads(line)["id"], "outcome": "ok"} | answer), flush=True)
