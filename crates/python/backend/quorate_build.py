"""Builds the wheel: for pip (PEP 517), or as `quorate_build.py DIRECTORY [PROFILE]`.

maturin packs either an extension or a program. This backend packs both, from one run of Cargo, so they share
their compiled crates with each other and with `make build`.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import platform
import re
import shutil
import stat
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZIP_STORED, ZipFile, ZipInfo

PACKAGE = Path(__file__).resolve().parent.parent
ROOT = PACKAGE.parent.parent
CARGO = os.environ.get("CARGO", "cargo")
PYTHON_MIN = (3, 15)

# With the packages of `cargo test` and one of its tests, Cargo picks the same features, and reuses that build.
LIKE_THE_TESTS = ["--workspace", "--exclude=quorate-codegen", "--test=sim"]

# As on Alpine, Rust links musl statically by default, and then builds no shared library.
LINK_MUSL_DYNAMICALLY = """--config=target.'cfg(target_env="musl")'.rustflags=["-Ctarget-feature=-crt-static"]"""


class UnsupportedOperation(Exception):
    """Tells a front end that there is no source distribution."""


def build_sdist(sdist_directory: str, config_settings: dict[str, str] | None = None) -> str:
    raise UnsupportedOperation("the package needs the whole repository: build a wheel, or install from a git URL")


def prepare_metadata_for_build_wheel(metadata_directory: str, config_settings: dict[str, str] | None = None) -> str:
    """Writes the package's metadata without compiling, and returns the name of its directory."""
    crate = describe_crate()
    directory = Path(metadata_directory, f"quorate-{crate['version']}.dist-info")
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "METADATA").write_bytes(metadata(crate))
    return directory.name


def build_wheel(
    wheel_directory: str, config_settings: dict[str, str] | None = None, metadata_directory: str | None = None
) -> str:
    """Builds the wheel, and returns its name. The setting `profile` names a profile of Cargo."""
    profile = (config_settings or {}).get("profile", "release")
    crate = describe_crate()
    extension, program = compile_binaries(profile)
    name, tag = f"quorate-{crate['version']}", f"cp315-abi3-{platform_tag(extension, program)}"

    files = {f"quorate/{path.name}": path.read_bytes() for path in sorted(PACKAGE.glob("quorate/*.py*"))}
    files |= {"quorate/py.typed": b"", "quorate/_native.abi3.so": extension, f"{name}.data/scripts/quorate": program}
    files |= {f"{name}.dist-info/{path}": data for path, data in dist_info(crate, tag).items()}
    wheel = Path(wheel_directory, f"{name}-{tag}.whl")
    write(wheel, files, f"{name}.dist-info/RECORD", ZIP_STORED if profile == "checked" else ZIP_DEFLATED)
    return wheel.name


def describe_crate() -> dict[str, Any]:
    """Returns Cargo's description of the package, or exits if this machine cannot build it."""
    if sys.version_info < PYTHON_MIN:
        sys.exit("error: Quorate needs Python {}.{} or later".format(*PYTHON_MIN))
    if not shutil.which(CARGO):
        sys.exit("error: cargo is missing: install Rust (https://rustup.rs), or install a wheel of Quorate")
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        sys.exit("error: Quorate does not support free-threaded Python")
    crates: list[dict[str, Any]] = json.loads(run(CARGO, "metadata", "--no-deps", "--format-version=1"))["packages"]
    return next(crate for crate in crates if crate["name"] == "quorate-python")


def run(*command: str) -> bytes:
    # The stable ABI is the same for all interpreters, so PyO3 need not look at one, or rebuild for another.
    env = os.environ | {"PYO3_NO_PYTHON": "1"}
    done = subprocess.run(command, cwd=ROOT, env=env, stdout=subprocess.PIPE, check=False)
    if done.returncode:
        sys.exit(f"error: `{' '.join(command)}` failed")
    return done.stdout


def compile_binaries(profile: str) -> tuple[bytes, bytes]:
    """Returns the extension and the program."""
    packages = LIKE_THE_TESTS if profile == "checked" else ["--package=quorate", "--package=quorate-python"]
    options = ["--locked", f"--profile={profile}", "--message-format=json-render-diagnostics", LINK_MUSL_DYNAMICALLY]
    messages = map(json.loads, run(CARGO, "build", *options, *packages, "--lib", "--bin=quorate").splitlines())
    built = {
        (message["target"]["kind"][0], message["target"]["name"]): Path(message["filenames"][0])
        for message in messages
        if message["reason"] == "compiler-artifact"
    }
    return built["cdylib", "quorate_python"].read_bytes(), built["bin", "quorate"].read_bytes()


def platform_tag(*binaries: bytes) -> str:
    """Names the systems that can run the binaries. On Linux, they need only glibc and libgcc (PEP 600)."""
    if sys.platform == "darwin":
        return f"macosx_11_0_{platform.machine()}"
    needed = [int(minor) for binary in binaries for minor in re.findall(rb"GLIBC_2\.(\d+)", binary)]
    return f"manylinux_2_{max(needed)}_{platform.machine()}" if needed else f"linux_{platform.machine()}"


def metadata(crate: dict[str, Any]) -> bytes:
    licences = [*sorted(path.name for path in ROOT.glob("LICENSE-*")), "LICENSE-THIRD-PARTY"]
    lines = [
        "Metadata-Version: 2.4",
        "Name: quorate",
        f"Version: {crate['version']}",
        f"Summary: {crate['description']}",
        f"License-Expression: {crate['license']}",
        *(f"License-File: {name}" for name in licences),
        "Requires-Python: >=3.15",
        "Description-Content-Type: text/markdown",
        "",
        (ROOT / "docs/python.md").read_text("utf-8"),
    ]
    return "\n".join(lines).encode()


def dist_info(crate: dict[str, Any], tag: str) -> dict[str, bytes]:
    licences = {path.name: path.read_bytes() for path in sorted(ROOT.glob("LICENSE-*"))}
    licences["LICENSE-THIRD-PARTY"] = run("scripts/package/licences.sh", "--package=quorate-python")
    return {
        "METADATA": metadata(crate),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: quorate_build\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
        "entry_points.txt": b"[pytest11]\nquorate = quorate._fixture\n",
        **{f"licenses/{name}": text for name, text in licences.items()},
    }


def write(wheel: Path, files: dict[str, bytes], record: str, compression: int) -> None:
    """Writes the archive, with the list of its files at the path `record`."""
    rows = "".join(f"{path},sha256={digest(data)},{len(data)}\n" for path, data in files.items())
    wheel.parent.mkdir(parents=True, exist_ok=True)
    with ZipFile(wheel, "w") as archive:
        for path, data in (files | {record: f"{rows}{record},,\n".encode()}).items():
            entry = ZipInfo(path)
            entry.external_attr = (stat.S_IFREG | (0o755 if "/scripts/" in path else 0o644)) << 16
            archive.writestr(entry, data, compression)


def digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()


if __name__ == "__main__":
    directory, *rest = sys.argv[1:]
    print(Path(directory, build_wheel(directory, {"profile": rest[0]} if rest else None)))
