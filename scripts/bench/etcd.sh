# shellcheck shell=bash
# Compares Quorate with etcd under the same load, and prints medians and ratios.
# usage: scripts/bench/run.sh etcd [options]
#
#   --quick            run one short round: 3 s per run, 64 and 256 clients, puts and gets
#   --rounds N         number of rounds; the results are medians over all rounds (default 5)
#   --duration TIME    measured time of each run (default 10s)
#   --warmup TIME      time before the measurement (default 2s)
#   --clients "N …"    numbers of clients (default "1 64 256")
#   --workloads "W …"  put, get (linearizable), serializable (etcd's word for Quorate's eventual), mixed, txn
#   --value-size N     bytes per value (default 256)
#   --keys N           number of keys (default 10000)
#   --native           add the side `native`: plain gRPC calls to Quorate's own API. The row `quorate/native`
#                      shows the cost of the etcd API
#   --rust-client      like --native, but with Quorate's Rust client
#   --base-port N      member i uses the ports N+i and N+100+i (default: free ports)
#   -o table|json      output format
#
# Each round starts a new cluster for each side, one after the other, with fsync on and default settings. The order
# rotates. All operations go to the leader. The sides `etcd` and `quorate` get the same calls from the same program.

ROUNDS=5
DURATION=10s
WARMUP=2s
CLIENTS="1 64 256"
CONNECTIONS=16
VALUE=256
KEYS=10000
WORKLOADS=
SIDES=(etcd quorate)
NATIVE_OPTIONS=()
FORM=table
QUICK=

while [ $# -gt 0 ]; do
    case $1 in
    --quick) QUICK=yes; shift; continue ;;
    --native) SIDES=(etcd quorate native) NATIVE_OPTIONS=(--plain); shift; continue ;;
    --rust-client) SIDES=(etcd quorate native) NATIVE_OPTIONS=(); shift; continue ;;
    esac
    [ $# -ge 2 ] || usage_error
    case $1 in
    --rounds) ROUNDS=$2 ;;
    --duration) DURATION=$2 ;;
    --warmup) WARMUP=$2 ;;
    --clients) CLIENTS=$2 ;;
    --workloads) WORKLOADS=$2 ;;
    --value-size) VALUE=$2 ;;
    --keys) KEYS=$2 ;;
    --base-port) export BASE_PORT=$2 ;;
    -o) FORM=$2 ;;
    *) usage_error ;;
    esac
    shift 2
done
case $FORM in table | json) ;; *) fail "-o is $FORM: it must be table or json" ;; esac
if [ -n "$QUICK" ]; then ROUNDS=1 DURATION=3s WARMUP=1s CLIENTS="64 256" WORKLOADS="put get serializable"; fi
WORKLOADS=${WORKLOADS:-put get serializable mixed txn}

need_quorate
need_etcd

# quorate_bench SIDE WORKLOAD OPTION…: runs `quorate bench`, which prints one line of JSON.
quorate_bench() {
    local side=$1 name=$2 loop=() target=()
    shift 2
    case $name in
    put | txn) loop=("$name") ;;
    get | mixed) loop=("$name" --route leader) ;;
    serializable) loop=(get --route leader --consistency eventual) ;;
    *) fail "--workloads: unknown workload $name" ;;
    esac
    case $side in
    native) target=(--endpoints "$ENDPOINTS" "${NATIVE_OPTIONS[@]}") ;;
    *) target=(--etcd "$ENDPOINTS") ;;
    esac
    "$QUORATE_BIN" bench "${loop[@]}" "${target[@]}" --duration "$DURATION" --warmup "$WARMUP" -o json "$@"
}

# measure SIDE WORKLOAD CLIENTS: appends the result of one run to $WORK/results.
measure() {
    local side=$1 name=$2 clients=$3 result
    local load=(--clients "$clients" --connections "$CONNECTIONS" --value-size "$VALUE" --keys "$KEYS" --server-pids "$PIDS")
    echo "$side: $name, $clients clients" >&2
    result=$(quorate_bench "$side" "$name" "${load[@]}" 2>"$WORK/errors") || { cat "$WORK/errors" >&2; fail "$side: $name failed"; }
    printf '%s\t%s\t%s\n' "$side" "$name" "$result" >>"$WORK/results"
}

side() {
    local name clients
    start_cluster "${1/native/quorate}"
    for name in $WORKLOADS; do
        for clients in $CLIENTS; do measure "$1" "$name" "$clients"; done
    done
    stop_cluster
}

for round in $(seq 1 "$ROUNDS"); do
    echo "round $round of $ROUNDS" >&2
    for name in "${SIDES[@]}"; do side "$name"; done
    SIDES=("${SIDES[@]:1}" "${SIDES[0]}")
done
scripts/bench/etcd/bench-etcd-report.py "$WORK/results" "$FORM" "$ETCD_VERSION"
