# shellcheck shell=bash
# Compares Quorate with etcd while one member has a fault.

need_quorate
need_etcd
run_python python3 scripts/bench/failover/table.py --quorate "$QUORATE_BIN" --etcd "$ETCD_BIN" --dir "$WORK" "$@"
