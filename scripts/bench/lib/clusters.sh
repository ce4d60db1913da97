# shellcheck shell=bash
# Runs one cluster at a time with scripts/rig.py, in $WORK/cluster.

# The background processes that stop_cluster ends.
CHILDREN=()

# start_cluster quorate|etcd [OPTION…]: sets the comma-separated lists ENDPOINTS and PIDS. The options go to the rig.
start_cluster() {
    local program=$QUORATE_BIN
    if [ "$1" = etcd ]; then program=$ETCD_BIN; fi
    mkfifo "$WORK/commands" "$WORK/answers"
    python3 scripts/rig.py "$1" "$program" "$WORK/cluster" ${BASE_PORT:+--base-port "$BASE_PORT"} "${@:2}" \
        <"$WORK/commands" >"$WORK/answers" &
    CHILDREN+=($!)
    exec 8>"$WORK/commands" 9<"$WORK/answers"
    read_cluster
}

# shellcheck disable=SC2034 # the benchmarks use these variables
read_cluster() { read -r ENDPOINTS PIDS <&9 || fail "the cluster has failed"; }

stop_cluster() {
    if [ ${#CHILDREN[@]} -gt 0 ]; then
        kill "${CHILDREN[@]}" || true
        wait "${CHILDREN[@]}" || true
    fi 2>/dev/null
    CHILDREN=()
    rm -f "$WORK/commands" "$WORK/answers"
}
