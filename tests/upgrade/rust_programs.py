"""Compiles a release's Rust snippets and examples against this checkout, and runs those that need no setup.

usage: rust_programs.py SOURCES

It calls rustc with the libraries of the development build, so no dependency is compiled again.
"""

import json
import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]

PAGES = ["README.md", "docs/*.md"]
REFERENCE = ["src/**/*.rs", *(f"crates/{name}/src/**/*.rs" for name in ("client", "config", "node", "types"))]

# The other examples take addresses as arguments, so they are only compiled.
SELF_CONTAINED = {"cron", "embedded", "leader", "paused_holder"}
RUN_SECONDS_MAX = 300

CODE_BLOCK = re.compile(r"^ *```(?P<kind>[^\n]*)\n(?P<code>.*?)^ *```$", re.MULTILINE | re.DOTALL)

# What the text around a few statements on a page leaves to the reader.
FRAGMENT = "use quorate::*;\nasync fn fragment(client: &Client) -> Result<(), Error> {{\n{}Ok(())\n}}\n"

TEST = """
#[test]
fn runs() {
    assert_eq!(std::process::Termination::report(main()), std::process::ExitCode::SUCCESS);
}
"""


@dataclass
class Snippet:
    name: str
    """The file and the line, as a Rust identifier."""
    code: str
    is_run: bool

    def as_module(self) -> str:
        """Completes the code as rustdoc does: it shows the hidden lines, and adds `main`."""
        code = re.sub(r"^ *#( |$)", "", self.code, flags=re.MULTILINE)
        if "fn main(" not in code:
            result = " -> Result<(), impl std::fmt::Debug>" if code.rstrip().endswith("(())") else ""
            code = f"fn main(){result} {{\n{code}}}\n"
        return code + TEST if self.is_run else code


def code_blocks(sources: Path, file: Path, text: str) -> Iterator[tuple[str, set[str], str]]:
    """Yields the name, the attributes and the code of each block."""
    for block in CODE_BLOCK.finditer(text):
        line = text.count("\n", 0, block.start()) + 1
        name = re.sub(r"\W", "_", f"{file.relative_to(sources)}_{line}")
        yield name, set(re.findall(r"\w+", block["kind"])), textwrap.dedent(block["code"])


def files(sources: Path, patterns: list[str]) -> list[Path]:
    return sorted(file for pattern in patterns for file in sources.glob(pattern))


def manual_snippets(sources: Path) -> Iterator[Snippet]:
    for page in files(sources, PAGES):
        for name, attributes, code in code_blocks(sources, page, page.read_text("utf-8")):
            if "rust" in attributes:
                yield Snippet(name, code if "fn " in code else FRAGMENT.format(code), "no_run" not in attributes)


def reference_snippets(sources: Path) -> Iterator[Snippet]:
    for file in files(sources, REFERENCE):
        # Other lines become empty, so that the comments keep their line numbers.
        comments = re.sub(r"^(?: *//[/!] ?(.*)|.*)$", r"\1", file.read_text("utf-8"), flags=re.MULTILINE)
        for name, attributes, code in code_blocks(sources, file, comments):
            if attributes <= {"rust", "no_run"}:
                yield Snippet(name, code, "no_run" not in attributes)


def build_libraries() -> list[str]:
    """Builds what `scripts/build.sh dev` builds, and returns the command that compiles a program against it."""
    build = [*os.environ.get("CARGO", "cargo").split(), "build", "--locked", "--bin=quorate", "--example=embedded"]
    output = subprocess.check_output([*build, "--message-format=json-render-diagnostics"], cwd=ROOT)
    artifacts = [each for each in map(json.loads, output.splitlines()) if each["reason"] == "compiler-artifact"]
    built = {each["target"]["name"]: each["filenames"] for each in artifacts if each["target"]["kind"] == ["lib"]}

    # Cargo gives each crate a directory of its own.
    directories = {Path(path).parent for each in artifacts for path in each["filenames"]}
    searched = [f"-Ldependency={directory}" for directory in sorted(directories)]
    externs = [f"--extern={name}={path}" for name, paths in built.items() for path in paths]
    return ["rustc", "--edition=2024", "--cap-lints=allow", *searched, *externs]


def passes(rustc: list[str], source: Path, work: Path, *, is_run: bool) -> bool:
    program = work / source.stem
    emit = "--emit=link" if is_run else "--emit=metadata"
    if subprocess.run([*rustc, emit, "-o", program, source], cwd=ROOT, check=False).returncode:
        return False
    return not is_run or subprocess.run([program], cwd=work, timeout=RUN_SECONDS_MAX, check=False).returncode == 0


def write_crate(snippets: list[Snippet], work: Path) -> Path:
    """Writes one module for each snippet, so that an error names the snippet's origin."""
    for snippet in snippets:
        (work / f"{snippet.name}.rs").write_text(snippet.as_module(), "utf-8")

    crate = work / "snippets.rs"
    crate.write_text("".join(f"mod {snippet.name};\n" for snippet in snippets), "utf-8")
    return crate


def check(sources: Path, work: Path) -> None:
    manual, reference = list(manual_snippets(sources)), list(reference_snippets(sources))
    examples = files(sources, ["examples/*.rs"])
    if not (manual and reference and examples):
        sys.exit(f"error: {sources} lacks the manual, the reference or the examples")

    rustc, failed = build_libraries(), []
    if not passes([*rustc, "--test"], write_crate(manual + reference, work), work, is_run=True):
        failed.append("the snippets")
    for example in examples:
        print(f"examples/{example.name}", flush=True)
        if not passes(rustc, example, work, is_run=example.stem in SELF_CONTAINED):
            failed.append(f"examples/{example.name}")

    if failed:
        sys.exit(f"error: this build breaks {', '.join(failed)}. Undo the break, or add it to tests/upgrade/steps.py")
    print(f"ok: {len(manual)} snippets of the manual, {len(reference)} of the reference, and {len(examples)} examples")


if __name__ == "__main__":
    with TemporaryDirectory() as work:
        check(Path(sys.argv[1]).resolve(), Path(work))
