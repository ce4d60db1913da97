# shellcheck shell=bash
# Runs every workload of `quorate bench` on three members.
# usage: scripts/bench/run.sh workloads [options of `quorate bench`, such as --clients 256 --duration 5s]

need_quorate
start_cluster quorate
export QUORATE_ENDPOINTS=$ENDPOINTS

run() {
    echo
    echo "\$ quorate bench $*"
    "$QUORATE_BIN" bench "$@" --server-pids "$PIDS"
}

run put "$@"
run get --route leader "$@"
run get "$@"
run get --route follower "$@"
for level in lease bounded session eventual; do run get --consistency "$level" "$@"; done
run mixed "$@"
run pipeline --plain --clients 1024 --connections 4 "$@"
run get --pipeline --plain --clients 1024 --connections 4 "$@"
run txn "$@"
run put --value-size 64KiB "$@"
run bulk "$@"
run scan --clients 4 --connections 4 "$@"
run watch "$@"
run lock --clients 8 "$@"
# This workload runs last because its leases live for two minutes and would affect later workloads.
run lease "$@"
