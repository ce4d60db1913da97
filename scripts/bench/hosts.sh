# shellcheck shell=bash
# Compares Quorate with etcd on separate hosts, under faults of the network. It needs root, and `make deps`.

need_quorate
need_etcd
scripts/test/hosts.sh --etcd "$ETCD_BIN" "$@"
