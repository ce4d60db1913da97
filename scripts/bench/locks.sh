# shellcheck shell=bash
# Compares the speed of locks on Quorate and etcd, and prints the medians of several rounds. Needs Go.
# usage: scripts/bench/run.sh locks [ROUNDS]

ROUNDS=${1:-3}
DURATION=3s

need_quorate
need_etcd
go -C tests/etcd-failover build -buildvcs=false -o "$WORK/mutex" ./mutex

# bench WORKLOAD OPTION…: prints the operations per second.
bench() {
    "$QUORATE_BIN" bench "$@" --duration "$DURATION" --warmup 1s -o json |
        python3 -c 'import json, sys; print(round(json.load(sys.stdin)["ops_per_s"]))'
}

# record LABEL COMMAND…: stores the rate that the command prints.
record() {
    local rate
    rate=$("${@:2}") || fail "cannot measure $1"
    printf '%s\t%s\n' "$1" "$rate" >>"$WORK/results"
}

# Measures a new cluster. The arguments are the store's name, and the option with which `bench` calls it.
measure() {
    local store=$1 target=$2 shape clients locks
    start_cluster "$store"
    record "$store: put, 1 client" bench put "$target" "$ENDPOINTS" --clients 1
    for shape in "1 1" "8 1" "64 1" "64 64"; do
        read -r clients locks <<<"$shape"
        record "$store: bench lock --clients $clients --locks $locks" \
            bench lock "$target" "$ENDPOINTS" --clients "$clients" --locks "$locks"
        record "$store: Go mutex --clients $clients --locks $locks" \
            "$WORK/mutex" -endpoints "$ENDPOINTS" -clients "$clients" -locks "$locks" -duration "$DURATION"
    done
    stop_cluster
}

for round in $(seq 1 "$ROUNDS"); do
    echo "round $round of $ROUNDS" >&2
    measure etcd --etcd
    measure quorate --endpoints
done
echo "per second"
sort -t $'\t' -k1,1V -k2,2n "$WORK/results" |
    awk -F '\t' -v rounds="$ROUNDS" '++seen[$1] == int((rounds + 1) / 2) { printf "%10d  %s\n", $2, $1 }'
