"""A program that was written against a release keeps working (CONTRIBUTING.md)."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from public_names import missing_names, new_requirements, public_names

TESTS = Path(__file__).resolve().parent


@pytest.fixture
def found(pytestconfig):
    return public_names(pytestconfig.pluginmanager.get_plugin("quorate"))


def test_every_released_name_is_kept(found):
    missing = missing_names(found)
    assert not missing, "released, but missing now:\n" + "\n".join(missing)


def test_no_released_function_requires_another_argument(found):
    added = new_requirements(found)
    assert not added, "these parameters need a default:\n" + "\n".join(added)


def test_a_release_that_breaks_programs_is_not_recorded(tmp_path):
    package = shutil.copytree(TESTS.parent / "quorate", tmp_path / "quorate")
    with (package / "__init__.py").open("a") as module:
        module.write("__all__.remove('Node')\ndef connect(region): ...\n")

    command = [sys.executable, TESTS / "public_names.py", tmp_path]
    listed = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (listed.returncode, listed.stdout) == (1, "")
    assert {"quorate.Node", "quorate.connect requires region"} <= set(listed.stderr.splitlines())
