#!/usr/bin/env bash
# Prints the table of faults for Quorate and etcd: `make failover`. `--help` lists the options.
#   QUORATE_BIN  default target/release/quorate
#   ETCD_BIN     default: etcd is built with Go
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

fail() {
    echo "error: $*" >&2
    exit 1
}

BIN=${QUORATE_BIN:-target/release/quorate} BASE_PORT=''
[ -x "$BIN" ] || fail "$BIN does not exist: run \`make build\`, or set QUORATE_BIN"
# shellcheck source=scripts/bench-clusters.sh
. scripts/bench-clusters.sh
RUN=$(mktemp -d)
find_etcd
python3 -B scripts/failover/table.py --quorate "$BIN" --etcd "$ETCD" "$@"
