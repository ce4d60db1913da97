# shellcheck shell=bash
# Compares the Go module with etcd's Go client, by rates and by CPU time. Needs Go and Linux.

answer_help
need_quorate
need_etcd
build_with_etcd_client "$WORK/load" scripts/bench/load
compare "$@"
