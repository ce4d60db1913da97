#!/usr/bin/env bash
# Starts Redis on loopback, tests it, and stops it. Further options go to `quorate torture`.
#   redis.sh alone      kills and pauses one server that syncs every write
#   redis.sh sentinel   pauses a primary until Sentinel has promoted its replica
# DURATION changes the length of the test.
# shellcheck disable=SC2016 # the test's shells expand the variables in its commands
# shellcheck source=examples/torture/stores/lib.sh
. "$(dirname "$0")/lib.sh"

# start NAME PORT SETTING…
start() {
    mkdir "$WORK/$1"
    printf '%s\n' "bind 127.0.0.1" "port $2" "daemonize yes" "dir '$WORK/$1'" "pidfile '$WORK/$1.pid'" "logfile log" \
        "${@:3}" >"$WORK/$1.conf"
    if [ "$1" = sentinel ]; then redis-server "$WORK/$1.conf" --sentinel; else redis-server "$WORK/$1.conf"; fi
    await "the $1" redis-cli -p "$2" ping
}

alone() {
    start primary "${PORTS[0]}" "appendonly yes" "appendfsync always"

    torture --endpoints "127.0.0.1:${PORTS[0]}" --client '"$PYTHON" "$HERE/redis_client.py"' \
        --duration "${DURATION:-20s}" --holders 2 --fault-time 2s \
        --fault kill 'kill -KILL $(cat "$WORK/primary.pid")' 'redis-server "$WORK/primary.conf"' \
        --fault pause 'kill -STOP $(cat "$WORK/primary.pid")' 'kill -CONT $(cat "$WORK/primary.pid")' "$@"
}

sentinel() {
    start primary "${PORTS[0]}" "appendonly yes" "appendfsync always" "repl-diskless-sync-delay 0"
    start replica "${PORTS[1]}" "appendonly yes" "appendfsync always" "replicaof 127.0.0.1 ${PORTS[0]}"
    await replication sh -c "redis-cli -p ${PORTS[1]} role | grep -x connected"

    # One Sentinel is enough here, because no fault touches it.
    start sentinel "${PORTS[2]}" "sentinel monitor main 127.0.0.1 ${PORTS[0]} 1" \
        "sentinel down-after-milliseconds main 1500"
    await monitoring sh -c "redis-cli -p ${PORTS[2]} sentinel replicas main | grep -x ok"

    local pause='kill -STOP $(cat "$WORK/primary.pid")'
    local failover='until grep -q switch-master "$WORK/sentinel/log"; do sleep 0.1; done'
    torture --endpoints "127.0.0.1:${PORTS[2]}" --client '"$PYTHON" "$HERE/redis_client.py" sentinel' \
        --duration "${DURATION:-7s}" --workload set --fault-time 1s \
        --fault pause "$pause; $failover" 'kill -CONT $(cat "$WORK/primary.pid")' "$@"
}

case ${1:-} in alone | sentinel) ;; *) fail "usage: $0 alone | sentinel [OPTION…]" ;; esac
{ command -v redis-server && command -v redis-cli && find_python redis; } >/dev/null ||
    fail "install Redis and its Python client: apt install redis-server python3-redis"
prepare 3
"$@"
