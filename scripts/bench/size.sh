# shellcheck shell=bash
# Compares Quorate with etcd when idle, under steady puts, with a fleet of programs, and with a gigabyte of data. Needs Go.

need_quorate
need_etcd
need_etcdctl
need FLEET_BIN "$RELEASE_DIR/examples/fleet" build_release --example fleet
build_with_etcd_client "$WORK/fleet" scripts/bench/size/fleet.go
ulimit -n "$(ulimit -Hn)"
run_python python3 scripts/bench/size/size.py --quorate "$QUORATE_BIN" --etcd "$ETCD_BIN" --etcdctl "$ETCDCTL_BIN" \
    --dir "$WORK" --go-fleet "$WORK/fleet" --rust-fleet "$FLEET_BIN" "$@"
