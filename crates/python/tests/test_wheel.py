"""What the wheel says about itself."""

import os
import re
import tomllib
from importlib import metadata

from support import ROOT


def test_the_metadata_needs_no_build(python, tmp_path):
    source = "import quorate_build as it; del it.compile_binaries; print(it.prepare_metadata_for_build_wheel('.'))"
    env = os.environ | {"PYTHONPATH": str(ROOT / "crates/python/backend")}
    name = python(source, env, cwd=tmp_path).communicate()[0].strip()
    assert (tmp_path / name / "METADATA").read_text("utf-8") == metadata.distribution("quorate").read_text("METADATA")


def test_the_third_party_licences_are_those_of_our_dependencies():
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text("utf-8"))["package"]
    dependencies = {f"{crate['name']} v{crate['version']}" for crate in locked if "source" in crate}

    licences = metadata.distribution("quorate").read_text("licenses/LICENSE-THIRD-PARTY")
    named = set(re.findall(r"^======== (.*?) \(", licences, re.MULTILINE))

    assert named - dependencies == {"The Rust standard library"}
    assert any(name.startswith("pyo3 v") for name in named)
