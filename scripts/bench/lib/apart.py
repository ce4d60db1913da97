"""Runs a Python program in namespaces of its own, where it can build test hosts. Its processes end with it."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
if os.geteuid() != 0:
    NAMESPACES.append("--map-root-user")


def run_apart(program: Path, job: object, folder: str, description: str) -> dict[str, Any]:
    """Passes `job` to the program, and returns what it prints. Both are JSON. Exits if the program fails."""
    command = [*NAMESPACES, sys.executable, "-B", str(program.resolve()), json.dumps(job)]
    modules = map(os.path.abspath, ["scripts", "scripts/bench/lib", "tests/hosts"])
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": os.pathsep.join(modules)}

    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{done.stderr}error: cannot measure {description}")
    return dict(json.loads(done.stdout))


def enter() -> list[Any]:
    """Returns the job of a program that `run_apart` has started. Its folder is then in memory, where syncs are free."""
    assert os.getpid() == 1, "start the benchmark with scripts/bench/run.sh"
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", Path.cwd()], check=True)
    os.chdir(Path.cwd())
    return list(json.loads(sys.argv[1]))
