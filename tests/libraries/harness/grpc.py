"""Makes single calls of Quorate's own API with curl, for what the JSON gateway cannot do.

A message is a dictionary from the field numbers in `proto/` to numbers, strings and nested messages.
"""

import re
import subprocess
from typing import NamedTuple
from urllib.parse import unquote

from .waiting import PATIENCE

VARINT, LENGTH_DELIMITED = 0, 2
FRAME_HEAD_BYTES = 5


class Response(NamedTuple):
    # The HTTP status, or 0 if there is none.
    http: int
    # The message of a gRPC error, or "".
    error: str
    body: bytes

    def number(self, field):
        """Returns a numeric field of the response."""
        rest = iter(self.body)
        while True:
            key, value = read_varint(rest), read_varint(rest)
            if key == field << 3 | VARINT:
                return value
            if key & 7 == LENGTH_DELIMITED:
                for _ in range(value):
                    next(rest)


def call(endpoint, method, message):
    encoded = encode(message)
    command = ["curl", "--silent", "--http2-prior-knowledge", "--max-time", str(PATIENCE), "--data-binary", "@-"]
    command += ["--header", "content-type: application/grpc", "--dump-header", "/dev/stderr"]
    command.append(f"http://{endpoint}/quorate.v1.{method}")
    done = subprocess.run(
        command, input=len(encoded).to_bytes(FRAME_HEAD_BYTES) + encoded, capture_output=True, check=False
    )

    headers = done.stderr.decode()
    status, error = re.match(r"HTTP/2 (\d+)", headers), re.search(r"grpc-message: (.*)", headers)
    return Response(int(status[1]) if status else 0, unquote(error[1]) if error else "", done.stdout[FRAME_HEAD_BYTES:])


def encode(message):
    encoded = b""
    for field, value in message.items():
        if isinstance(value, int):
            encoded += varint(field << 3 | VARINT) + varint(value)
        else:
            data = value.encode() if isinstance(value, str) else encode(value)
            encoded += varint(field << 3 | LENGTH_DELIMITED) + varint(len(data)) + data
    return encoded


def varint(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def read_varint(data):
    byte = next(data)
    return byte if byte < 0x80 else byte & 0x7F | read_varint(data) << 7
