#!/usr/bin/env bash
# Builds tests/etcd-failover, and runs it on a new cluster of three members.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

usage() {
    cat <<'USAGE'
usage: scripts/interop/etcd-failover.sh [DURATION]

Checks the watches and locks of etcd's Go client while the leader is killed every 5 s. DURATION is a time such as 30s
or 5m (default 1m). Exits with 1 if a check fails or the run is inconclusive, in which case
the members' data and logs are kept.

environment:
  QUORATE_BIN  default: release/quorate in CARGO_TARGET_DIR, or in target
  BASE_PORT    member i uses the ports BASE_PORT+i and BASE_PORT+100+i (default 9200)
USAGE
}

case $#:${1:-} in
0: | 1:[0-9]*) ;;
1:-h | 1:--help) usage; exit 0 ;;
*) usage >&2; exit 2 ;;
esac
command -v go >/dev/null || { echo "error: go is missing: install Go" >&2; exit 1; }

export QUORATE_BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}
OUT=$PWD/target/etcd-failover
BASE_PORT=${BASE_PORT:-9200}
ENDPOINTS=127.0.0.1:$((BASE_PORT + 1)),127.0.0.1:$((BASE_PORT + 2)),127.0.0.1:$((BASE_PORT + 3))
mkdir -p "$OUT"
CGO_ENABLED=0 go build -C tests/etcd-failover -trimpath -o "$OUT/etcd-failover"

cleanup() {
    local code=$?
    scripts/cluster.sh stop --dir "$DIR" >/dev/null
    if [ "$code" -eq 0 ]; then rm -rf "$DIR"; else echo "data and logs are in $DIR" >&2; fi
}

DIR=$(mktemp -d "$OUT/run.XXXXXX")
trap cleanup EXIT
trap 'exit 130' INT TERM
scripts/cluster.sh start --dir "$DIR" --base-port "$BASE_PORT" >/dev/null
"$OUT/etcd-failover" -dir "$DIR" -endpoints "$ENDPOINTS" -duration "${1:-1m}"
