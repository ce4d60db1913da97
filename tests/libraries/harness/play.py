"""Plays one row in namespaces of its own, so that no process, mount or firewall rule outlives it."""

import json
import os
import subprocess
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .cluster import Cluster
from .library import Library, Unsupported
from .network import Network
from .table import ROWS

NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
# Every wait in a row has a shorter limit, so this only ends a bug in the suite.
ROW_SECONDS_MAX = 600


def play_apart(name, quorate, adapters):
    """Plays a row on the libraries in `adapters`, which has their commands. Returns the outcome for each."""
    command = [*NAMESPACES, sys.executable, "-m", "harness", name, quorate, json.dumps(adapters)]
    variables = {key: os.environ[key] for key in ("PATH", "PYTHONPYCACHEPREFIX") if key in os.environ}
    variables["PYTHONPATH"] = str(Path(__file__).parents[1])
    with tempfile.TemporaryDirectory(prefix="quorate-libraries-") as folder:
        options = {"capture_output": True, "text": True, "timeout": ROW_SECONDS_MAX}
        done = subprocess.run(command, cwd=folder, env=variables, check=False, **options)
    return json.loads(done.stdout) if done.stdout else {library: {"failure": done.stderr} for library in adapters}


def play(name, quorate, adapters):
    """Plays a row in the current directory and namespaces."""
    # In memory, a sync never waits for the other users of the disk, and a row can fill the disk.
    folder = Path.cwd()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g", "rows", folder], check=True)
    os.chdir(folder)

    row, network = ROWS[name], Network(folder)
    cluster = Cluster(network, quorate, row)
    libraries = [Library(library, command, cluster) for library, command in adapters.items()]
    for library in libraries:
        network.boot(library.host)

    try:
        cluster.power_on_all()
        return side_by_side({library: row.scenario(cluster, library) for library in libraries})
    except Exception:  # noqa: BLE001
        return {library: {"failure": traceback.format_exc() + logs()} for library in adapters}


def side_by_side(scenarios):
    """Runs each library's scenario up to its next `yield`, calls the function that they yield, and repeats."""
    outcomes = {}

    def advance(library, result):
        try:
            return scenarios[library].send(result)
        except StopIteration:
            outcomes[library.name] = {}
        except Unsupported as feature:
            outcomes[library.name] = {"lacks": str(feature)}
        except Exception:  # noqa: BLE001
            outcomes[library.name] = {"failure": traceback.format_exc() + logs(library)}
        library.end()
        return None

    running, result = list(scenarios), None
    with ThreadPoolExecutor(len(running)) as pool:
        while True:
            steps = list(filter(None, pool.map(advance, running, [result] * len(running))))
            running = [library for library in running if library.name not in outcomes]
            if not running:
                return outcomes
            result = steps[0]()


def logs(library=None):
    """Returns the ends of the members' logs, and of a library's."""
    files = [*sorted(Path().glob("member*.log")), *Path().glob(f"{library}.log")]
    tails = {file: file.read_text(errors="replace").splitlines()[-6:] for file in files}
    return "".join(f"\n{file}: {line[:300]}" for file, lines in tails.items() for line in lines)
