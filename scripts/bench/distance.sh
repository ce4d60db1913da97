# shellcheck shell=bash
# Compares the latency of Quorate and etcd over slow links, beside the least possible. Needs root, Go and `make deps`.

need_quorate
for tool in go ip nft; do command -v $tool >/dev/null || fail "$tool is missing: install Go, iproute2 and nftables"; done
unshare --net --mount --pid --fork true || fail "cannot create the test hosts: run this as root"
if [[ " $* " != *" --without-etcd "* ]]; then
    need_etcd
    need_etcdctl
    set -- --etcd "$ETCD_BIN" --etcdctl "$ETCDCTL_BIN" "$@"
fi
go -C tests/etcd-failover build -buildvcs=false -o "$WORK/timer" "$PWD/scripts/bench/distance/timer.go"
mkdir "$WORK/hosts"
PYTHONPATH=tests/hosts run_python python3 scripts/bench/distance/table.py \
    --quorate "$QUORATE_BIN" --timer "$WORK/timer" --dir "$WORK/hosts" "$@"
