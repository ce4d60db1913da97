#!/usr/bin/env bash
# Tests Redis. Further options go to `quorate torture`.
#   redis.sh alone      kills and pauses one server that syncs every write
#   redis.sh sentinel   partitions three servers, each with a Sentinel. The first one is the primary
# DURATION changes the length of the test.
# shellcheck disable=SC2317 # the test calls the functions that run a server
# shellcheck source=examples/torture/stores/lib.sh
. "$(dirname "$0")/lib.sh"

alone() {
    exec redis-server --dir "$TORTURE_DIR" --protected-mode no --appendonly yes --appendfsync always
}

with_sentinel() {
    local primary=${TORTURE_ADDRESSES%% *}
    cd "$TORTURE_DIR" || exit

    # Sentinel rewrites both files, so they are written only once.
    if [ ! -e redis.conf ]; then
        printf '%s\n' "protected-mode no" "appendonly yes" "appendfsync always" "repl-diskless-sync-delay 0" >redis.conf
        if [ "$TORTURE_ADDRESS" != "$primary" ]; then echo "replicaof $primary 6379" >>redis.conf; fi

        printf '%s\n' "sentinel monitor main $primary 6379 2" "sentinel down-after-milliseconds main 500" \
            "sentinel failover-timeout main 2000" >sentinel.conf
        for replica in ${TORTURE_ADDRESSES#* }; do echo "sentinel known-replica main $replica 6379"; done >>sentinel.conf
    fi

    redis-server ./redis.conf &
    redis-server ./sentinel.conf --sentinel
}

case ${1:-} in alone | sentinel) ;; *) fail "usage: $0 alone | sentinel [OPTION…]" ;; esac
{ command -v redis-server && find_python redis; } >/dev/null ||
    fail "install Redis and its Python client: apt install redis-server python3-redis"

if [ "$1" = alone ]; then
    serve alone redis_client.py --nodes 1 --port 6379 --workload all --holders 2 --duration "${DURATION:-30s}" "${@:2}"
fi
serve with_sentinel "redis_client.py sentinel" --port 26379 --workload set --nemesis partition --fault-time 8s \
    --duration "${DURATION:-11s}" "${@:2}"
