# shellcheck shell=bash
# Compares the rates of the Go module and of etcd's Go client, on the same three members. Needs Go.
# usage: scripts/bench/run.sh go-speed [-rounds 21] [-time 200ms]

need_quorate
build_with_etcd_client "$WORK/speed" scripts/bench/go-speed/main.go
start_cluster quorate
"$WORK/speed" -endpoints "$ENDPOINTS" "$@"
