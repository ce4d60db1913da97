#!/bin/sh
# Fails if an ordinary program (tests/embedding) compiles the member's internals or the recipes in its own crate.
# ARCHITECTURE.md, "Compiling each path once", says how to keep them out.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# At level 2, crates share no generic code, as in a release build. The optimizer itself need not run.
$CARGO rustc --locked --quiet --test embedding -- -C opt-level=2 -C no-prepopulate-passes -C codegen-units=1 \
    -C symbol-mangling-version=v0 --emit "llvm-ir=$work/program.ll"

# The program and tokio's generic code take about 60,000 lines. The rest is room for other compilers.
lines_max=70000
awk '/^; / && !/^; Function Attrs/ { comment = $0 }
    /^define/ { start = NR; name = comment }
    /^}/ { print NR - start, name }' "$work/program.ll" | sort -rn >"$work/functions"
lines=$(awk '{ sum += $1 } END { print sum + 0 }' "$work/functions")
[ "$lines" -gt 0 ] || fail "the compiler's output has no functions: update $0"
if [ "$lines" -gt $lines_max ]; then
    head -n 20 "$work/functions" | cut -c 1-200 >&2
    fail "an embedding program compiles $lines lines of LLVM IR, but at most $lines_max are expected: see its largest functions above"
fi
echo "An embedding program compiles $lines lines of LLVM IR."
