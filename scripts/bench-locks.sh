#!/usr/bin/env bash
# Compares the speed of locks on three members of Quorate and of etcd. Prints the median of several rounds.
# usage: scripts/bench-locks.sh [ROUNDS]. It reads QUORATE_BIN and ETCD_BIN, as scripts/bench-etcd.sh does.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

BIN=${QUORATE_BIN:-target/release/quorate}
ROUNDS=${1:-3}
DURATION=3s
BASE_PORT=

fail() {
    echo "error: $*" >&2
    exit 1
}

[ -x "$BIN" ] || fail "$BIN does not exist: run \`make build\`, or set QUORATE_BIN"
# shellcheck source=scripts/bench-clusters.sh
. scripts/bench-clusters.sh
find_etcd
go -C tests/etcd-failover build -buildvcs=false -o "$RUN/mutex" ./mutex

# bench WORKLOAD OPTION…: prints the operations per second.
bench() {
    "$BIN" bench "$@" --duration "$DURATION" --warmup 1s -o json |
        python3 -c 'import json, sys; print(round(json.load(sys.stdin)["ops_per_s"]))'
}

# record LABEL COMMAND…: stores the rate that the command prints.
record() {
    local rate
    rate=$("${@:2}") || fail "cannot measure $1"
    printf '%s\t%s\n' "$1" "$rate" >>"$RUN/results"
}

# Measures the store that runs. The arguments are its name, and the option with which `bench` calls it.
measure() {
    local store=$1 target=$2 shape clients locks
    record "$store: put, 1 client" bench put "$target" "$ENDPOINTS" --clients 1
    for shape in "1 1" "8 1" "64 1" "64 64"; do
        read -r clients locks <<<"$shape"
        record "$store: bench lock --clients $clients --locks $locks" \
            bench lock "$target" "$ENDPOINTS" --clients "$clients" --locks "$locks"
        record "$store: Go mutex --clients $clients --locks $locks" \
            "$RUN/mutex" -endpoints "$ENDPOINTS" -clients "$clients" -locks "$locks" -duration "$DURATION"
    done
}

for round in $(seq 1 "$ROUNDS"); do
    echo "round $round of $ROUNDS" >&2
    start_etcd
    measure etcd --etcd
    stop_etcd
    start_quorate
    measure quorate --endpoints
    stop_quorate
done
echo "per second"
sort -t $'\t' -k1,1V -k2,2n "$RUN/results" |
    awk -F '\t' -v rounds="$ROUNDS" '++seen[$1] == int((rounds + 1) / 2) { printf "%10d  %s\n", $2, $1 }'
