# shellcheck shell=bash
# Compares the latency of Quorate and etcd over slow links, beside the least possible. Needs root, Go and `make deps`.

need_hosts
need_quorate
if [[ " $* " != *" --without-etcd "* ]]; then
    need_etcd
    need_etcdctl
    set -- --etcd "$ETCD_BIN" --etcdctl "$ETCDCTL_BIN" "$@"
fi
build_with_etcd_client "$WORK/timer" scripts/bench/distance/timer.go
mkdir "$WORK/hosts"
PYTHONPATH=tests/hosts run_python python3 scripts/bench/distance/table.py \
    --quorate "$QUORATE_BIN" --timer "$WORK/timer" --dir "$WORK/hosts" "$@"
