"""Selects the rows, plays several at a time, and prints the table."""

import shlex
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
import rows  # noqa: F401
from harness.play import play_apart
from harness.table import LIBRARIES, ROWS


def pytest_addoption(parser):
    parser.addoption("--quorate", required=True, help="the program")
    for library in LIBRARIES:
        parser.addoption(f"--{library}-adapter", required=True, type=shlex.split, help="the command of the adapter")
    parser.addoption("--jobs", type=int, default=6, help="how many light rows run at once")


def pytest_configure(config):
    config.addinivalue_line("markers", "long: runs in the long tier instead of CI")


def pytest_generate_tests(metafunc):
    if "plays" not in metafunc.fixturenames:
        return

    cells = [
        pytest.param(name, library, marks=[pytest.mark.long] if row.is_long else [])
        for name, row in ROWS.items()
        for library in LIBRARIES
    ]
    metafunc.parametrize(("name", "library"), cells)


@pytest.fixture(scope="session")
def plays(request):
    """Starts all selected rows. Yields a future of the outcomes for each row and library."""
    option, selected = request.config.getoption, defaultdict(list)
    for item in request.session.items:
        if "plays" in item.fixturenames:
            selected[item.callspec.params["name"]].append(item.callspec.params["library"])

    light, heavy, futures = ThreadPoolExecutor(option("jobs")), ThreadPoolExecutor(1), {}
    for name, libraries in selected.items():
        pool = heavy if ROWS[name].is_heavy else light
        for group in [[library] for library in libraries] if ROWS[name].apart else [libraries]:
            adapters = {library: option(f"{library}_adapter") for library in group}
            future = pool.submit(play_apart, name, option("quorate"), adapters)
            futures |= {(name, library): future for library in group}

    yield futures
    for pool in light, heavy:
        pool.shutdown(wait=False, cancel_futures=True)


def pytest_terminal_summary(terminalreporter):
    cells = defaultdict(dict)
    for report in [*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")]:
        if cell := dict(report.user_properties):
            cells[cell["name"]][cell["library"]] = cell["text"] if report.passed else "FAILED"

    terminalreporter.line(f"\n| row | {' | '.join(LIBRARIES)} |\n|---|{'---|' * len(LIBRARIES)}")
    for name in filter(cells.get, ROWS):
        terminalreporter.line(f"| {name} | {' | '.join(cells[name].get(library, '') for library in LIBRARIES)} |")
