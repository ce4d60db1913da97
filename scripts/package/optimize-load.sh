#!/usr/bin/env bash
# The load from which optimize.sh records its profile, on temporary clusters of the `quorate` in the PATH.
# Include everything that must be fast, because the compiler optimizes all other code for size.
set -euo pipefail

bench() {
    quorate bench "$@" --warmup 0s --duration 3s
}

load_cluster() {
    for workload in put get txn; do
        bench "$workload" --retry
        bench "$workload" --retry --pipeline --connections 1
        bench "$workload" --plain --clients 1000
        bench "$workload" --etcd "$QUORATE_ENDPOINTS"
    done
    bench get --consistency lease
    bench get --consistency eventual
    bench mixed --clients 1 --connections 1
    bench put --value-size 64KiB --keys 100
    bench scan --clients 4 --connections 4
    bench lock --locks 16
    bench lock --locks 16 --etcd "$QUORATE_ENDPOINTS"
    for workload in watch bulk lease; do bench "$workload"; done
    quorate backup save - >/dev/null
    quorate del --prefix bench/ --timeout 60s
    quorate compact "$(quorate put last 1 -o json | grep -oE '"revision": ?[0-9]+' | tr -dc 0-9)"
    quorate cluster restart leader
    bench mixed --retry
    # A member writes its counts when it exits, but not when it is killed.
    quorate cluster stop
}

if [ "${1:-}" = --in-cluster ]; then
    load_cluster
    exit
fi

# The caller's settings, such as endpoints or a user, are meant for another cluster.
unset "${!QUORATE_@}"
quorate cluster run --direct -- "$0" --in-cluster
quorate cluster run --direct --tls -- sh -c 'quorate bench mixed --duration 5s && quorate cluster stop'

QUORATE_NEW_PASSWORD=profile quorate cluster run --direct -- sh -c 'quorate user add root && quorate auth enable &&
    QUORATE_PASSWORD=profile quorate bench mixed --user root --duration 5s && quorate cluster stop'

# This covers elections and the history checker. Exit code 2 means that a slow machine produced too little traffic.
OUT=$(mktemp -d)
quorate torture --duration 15s --seed 1 --out "$OUT/run" || [ $? = 2 ]
rm -rf "$OUT"
