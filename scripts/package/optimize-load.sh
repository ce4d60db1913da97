#!/usr/bin/env bash
# The load from which optimize.sh records its profile, on temporary clusters of the `quorate` in the PATH.
# Include everything that must be fast, because the compiler optimizes all other code for size.
set -euo pipefail

bench() {
    quorate bench "$@" --warmup 0s --duration 3s
}

# alone WORKLOAD [OPTION…]: one client. It takes other paths than many do, because nothing is batched and tasks sleep.
alone() {
    quorate bench "$@" --clients 1 --warmup 0s --duration 4s
}

# Most programs make one call at a time, so such calls get about as much time as the heavy load.
light_load() {
    local etcd=(--etcd "$QUORATE_ENDPOINTS")

    for workload in put txn get lock renew watch; do
        alone "$workload" --retry
        alone "$workload" "${etcd[@]}"
        alone "$workload" "${etcd[@]}" --route follower
    done

    alone put --plain
    alone put --plain --route follower
    alone get --retry --route follower
    alone mixed --retry --consistency lease-or-index
}

heavy_load() {
    for workload in put get txn; do
        bench "$workload" --retry
        bench "$workload" --retry --clients 1000 --connections 8
        bench "$workload" --plain --clients 1000
        bench "$workload" --etcd "$QUORATE_ENDPOINTS"
    done

    bench put --etcd "$QUORATE_ENDPOINTS" --route follower
    bench get --consistency lease
    bench get --consistency eventual
    bench scan --clients 4 --connections 4
    bench lock --locks 16
    bench lock --locks 16 --etcd "$QUORATE_ENDPOINTS"
    bench watch --etcd "$QUORATE_ENDPOINTS"
    for workload in watch bulk lease renew; do bench "$workload"; done
    for workload in put get; do bench "$workload" --value-size 64KiB --keys 100; done
}

maintenance() {
    quorate backup save - >/dev/null
    # A benchmark's locks can outlast it.
    quorate del --prefix bench/ --force --timeout 60s
    quorate compact "$(quorate put last 1 -o json | grep -oE '"revision": ?[0-9]+' | tr -dc 0-9)"
    quorate cluster restart leader
    bench mixed --retry
}

if [ "${1:-}" = --in-cluster ]; then
    light_load
    heavy_load
    maintenance

    # A member writes its counts when it exits, but not when it is killed.
    quorate cluster stop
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
