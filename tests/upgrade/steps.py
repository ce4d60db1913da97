"""Copies the last release's programs, and edits them as the changelog tells their users to.

usage: steps.py SOURCES COPY
"""

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

PROGRAMS = ["README.md", "docs/*.md", "examples/**/*.rs", "examples/**/*.py", "src/**/*.rs", "crates/*/src/**/*.rs"]
"""The files that are programs, or that show programs in their text or comments."""


@dataclass
class Step:
    """The upgrade step for one documented break."""

    changelog: str
    """Words from the entry in CHANGELOG.md that gives this step."""
    files: str
    """A pattern for the release's files that need the step, such as `docs/library.md`."""
    old: str
    new: str


STEPS: list[Step] = []
"""The steps from the release that `FROM` in the Makefile names."""


def copy_programs(sources: Path, copy: Path) -> None:
    shutil.rmtree(copy, ignore_errors=True)
    for pattern in PROGRAMS:
        for file in sources.glob(pattern):
            target = copy / file.relative_to(sources)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)


def apply(step: Step, copy: Path) -> None:
    changelog = " ".join((ROOT / "CHANGELOG.md").read_text("utf-8").split())
    if step.changelog not in changelog:
        sys.exit(f"error: CHANGELOG.md does not say {step.changelog!r}")

    files = [file for file in copy.glob(step.files) if step.old in file.read_text("utf-8")]
    if not files:
        sys.exit(f"error: {step.files} does not contain {step.old!r}: remove the step from {__file__}")

    for file in files:
        file.write_text(file.read_text("utf-8").replace(step.old, step.new), "utf-8")


if __name__ == "__main__":
    sources, copy = map(Path, sys.argv[1:])
    copy_programs(sources, copy)
    for step in STEPS:
        apply(step, copy)
