#!/bin/sh
# Lints and type-checks the examples that are not in Rust. A check whose tool is missing is skipped.
set -eu
cd "$(dirname "$0")/../.."

has() {
    command -v "$1" >/dev/null || { echo "note: $1 is not installed: it does not check the examples" && false; }
}

if has shellcheck; then shellcheck examples/*.sh; fi
if has ruff; then ruff check --no-cache examples; fi
# aetcd has no type information.
if has mypy; then mypy --strict --ignore-missing-imports --cache-dir target/mypy examples/torture; fi
if has go; then
    unformatted=$(gofmt -l examples)
    [ -z "$unformatted" ] || { echo "error: run gofmt -w $unformatted" >&2 && exit 1; }
    go vet -C examples/torture/clientv3 -trimpath ./...
    go vet -C examples/go -trimpath ./...
fi
