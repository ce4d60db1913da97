# shellcheck shell=bash
# Compares the Go module with etcd's Go client, by rates and by CPU time. Needs Go and Linux.
# usage: scripts/bench/run.sh go-speed [-rounds 15] [-time 200ms]
#
# The first table has the rates of both clients on the same three members. The second has the CPU time of the module on
# Quorate and of etcd's client on etcd, from two turns for each row. -rounds 0 leaves out the first table.

need_quorate
need_etcd
build_with_etcd_client "$WORK/speed" scripts/bench/go-speed

start_cluster quorate
"$WORK/speed" -endpoints "$ENDPOINTS" -pids "$PIDS" -costs "$WORK/costs.json" "$@"
stop_cluster
rm -rf "$WORK/cluster"

start_cluster etcd
"$WORK/speed" -endpoints "$ENDPOINTS" -pids "$PIDS" -costs "$WORK/costs.json" -on-etcd "$@"
