# shellcheck shell=bash
# Measures an idle cluster and one client, beside etcd and the least that this machine needs.

need_quorate
need_etcd
need_yardsticks
run_python python3 scripts/bench/light/compare.py --quorate "$QUORATE_BIN" --etcd "$ETCD_BIN" --yardsticks "$YARDSTICKS" --dir "$WORK" "$@"
