"""A program that was written against a release keeps working (CONTRIBUTING.md)."""

from pathlib import Path

import pytest
from public_names import public_names

RELEASES = Path(__file__).resolve().parents[3] / "tests/it/compatibility/releases"


@pytest.fixture
def releases():
    recorded = [set(file.read_text().splitlines()) for file in RELEASES.glob("*/python.txt")]
    assert recorded, f"{RELEASES} has no Python names"
    return recorded


@pytest.fixture
def found(pytestconfig):
    return public_names(pytestconfig.pluginmanager.get_plugin("quorate"))


def test_every_released_name_is_kept(releases, found):
    for released in releases:
        missing = sorted(name for name in released - found if " requires " not in name)
        assert not missing, "released, but missing now:\n" + "\n".join(missing)


def test_no_released_function_requires_another_argument(releases, found):
    for released in releases:
        added = sorted(name for name in found - released if " requires " in name and name.split()[0] in released)
        assert not added, "these parameters need a default:\n" + "\n".join(added)
