# shellcheck shell=bash
# Reports a program's slowest call and its rate while one member fails, on Quorate and on etcd. Needs Go and `make deps`.

need_hosts
need_quorate_and_yardsticks
need_etcd
build_with_etcd_client "$WORK/callers" scripts/bench/failover/callers.go
mkdir "$WORK/hosts"
PYTHONPATH=tests/hosts run_python python3 scripts/bench/failover/table.py --quorate "$QUORATE_BIN" --etcd "$ETCD_BIN" \
    --callers "$YARDSTICKS/callers" --go-callers "$WORK/callers" --dir "$WORK/hosts" "$@"
