#!/usr/bin/env bash
# Builds and runs tests/etcd-robustness.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

usage() {
    cat <<'USAGE'
usage: scripts/interop/etcd-robustness.sh [--runs N] [--falsify read|old-read|watch]

Lets etcd's robustness suite judge new clusters whose members are paused, killed and stalled. Exits with 0 when N
runs have held (default 30), with 1 when a run fails, and with 3 if the suite cannot decide five runs in a row.
The logs and the history of a run that does not hold are kept in target/etcd-robustness.

--falsify changes one recorded response, so the first decided run must fail.

environment:
  QUORATE_BIN  default: release/quorate in CARGO_TARGET_DIR, or in target
USAGE
}

case ${1:-} in -h | --help) usage; exit 0 ;; esac
command -v go >/dev/null || { echo "error: go is missing: install Go" >&2; exit 1; }

OUT=$PWD/target/etcd-robustness
mkdir -p "$OUT"
CGO_ENABLED=0 go vet -C tests/etcd-robustness -trimpath ./...
CGO_ENABLED=0 go build -C tests/etcd-robustness -trimpath -o "$OUT/etcd-robustness"
exec "$OUT/etcd-robustness" --program "${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}" \
    --out "$OUT/$(date +%Y%m%d-%H%M%S)-$$" "$@"
