"""The first process in a row's namespaces. All others end with it."""

import json
import os
import sys

import rows  # noqa: F401

from .play import play

print(json.dumps(play(sys.argv[1], sys.argv[2], json.loads(sys.argv[3]))), flush=True)
os._exit(0)
