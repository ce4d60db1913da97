"""The last release's Python snippets and examples work with this build.

Only `make upgrade-test` collects this file. It sets `ROOT` to that release's sources.
"""

import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from textwrap import indent

import pytest
from support import ROOT

# pytest collects these tests again here, where they run the release's examples.
from test_frameworks import test_the_fastapi_example_recovers_from_a_full_outage  # noqa: F401
from test_process import (  # noqa: F401
    test_after_one_install_an_election_survives_a_killed_leader_a_fork_and_ctrl_c,
    test_the_example_of_the_readme_runs,
    test_the_first_example_of_the_manual_runs,
)
from test_web_servers import test_three_replicas_of_three_workers_outlast_reloads_and_kills  # noqa: F401

import quorate
from quorate.testing import Cluster

PRELUDE = """\
import asyncio, atexit, contextlib, threading
from pathlib import Path
import quorate
store = quorate.connect()
peers = ["app1:7501"]
def work(leadership: quorate.Leadership) -> None:
    leadership.sleep()
print("started")
"""
"""What the snippets take from the text around them."""

ENDLESS_SECONDS = 3
"""How long a snippet with an endless loop must run."""


def snippets() -> dict[str, str]:
    """Returns each snippet of the guide as a whole program, under a name that has its line."""
    page, found = (ROOT / "docs/python.md").read_text("utf-8"), {}
    for block in re.finditer(r"```python\n(.*?)```", page, re.DOTALL):
        line, code = page.count("\n", 0, block.start()) + 1, block[1]
        if code.startswith("async "):
            code = f"async def main():\n{indent(code, '    ')}asyncio.run(main())\n"
        found[f"python_md_{line}"] = PRELUDE + code
    return found


def names_another_host(program: str) -> bool:
    return bool(re.search(r'^[^#\n]*"\w+:7[45]01', program.removeprefix(PRELUDE), re.MULTILINE))


SNIPPETS = snippets()
RUNNABLE = {name: program for name, program in SNIPPETS.items() if not names_another_host(program)}


def test_all_snippets_and_examples_have_the_right_types(tmp_path: Path) -> None:
    for name, program in SNIPPETS.items():
        (tmp_path / f"{name}.py").write_text(program, "utf-8")
    files = [*tmp_path.glob("*.py"), *ROOT.glob("examples/*.py"), *ROOT.glob("examples/torture/python_*.py")]

    # A snippet may define a name of the prelude again.
    options = ["--check-untyped-defs", "--disable-error-code=no-redef"]
    subprocess.run([sys.executable, "-m", "mypy", *options, *files], cwd=tmp_path, check=True)


@pytest.mark.parametrize("program", RUNNABLE.values(), ids=RUNNABLE)
def test_a_snippet_runs(
    program: str, python: Callable[..., subprocess.Popen[str]], cluster: Cluster, client: quorate.Client, tmp_path: Path
) -> None:
    if "def test_" in program:
        (tmp_path / "test_snippet.py").write_text(program, "utf-8")
        program = "import sys, pytest; sys.exit(pytest.main(['test_snippet.py']))"
    process = python(program, cluster.env, cwd=tmp_path)

    is_endless = bool(re.search(r"while True:|for \w+ in (await |flags:)", program))
    if is_endless:
        process.stdout.readline()
        change_keys_for_a_while(client, process)
        process.send_signal(signal.SIGINT)

    output, errors = process.communicate()
    assert process.returncode == (-signal.SIGINT if is_endless else 0), output + errors


def change_keys_for_a_while(client: quorate.Client, process: subprocess.Popen[str]) -> None:
    """Writes the keys that the snippets follow, so that the bodies of their loops run."""
    deadline = time.monotonic() + ENDLESS_SECONDS
    while time.monotonic() < deadline:
        client.put("flags/dark", "on")
        client.put("deposit", "10")
        with suppress(subprocess.TimeoutExpired):
            pytest.fail(f"the loop ended with {process.wait(0.2)}: {process.stderr.read()}")
