# shellcheck shell=bash
# Runs one cluster at a time, in $WORK/cluster. start_quorate and start_etcd start three members, and set the
# comma-separated lists ENDPOINTS and PIDS.

READY_SECONDS=60
# The background processes that stop_cluster kills. A benchmark may add its own.
CHILDREN=()

occupied() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# Prints a base port N such that N+1 to N+3 (clients) and N+101 to N+103 (peers) are free.
free_base() {
    local base id try
    for try in $(seq 1 50); do
        base=$((12000 + (($$ * 37 + try * 211) % 70) * 250))
        for id in 1 2 3; do
            if occupied $((base + id)) || occupied $((base + 100 + id)); then continue 2; fi
        done
        echo "$base"
        return 0
    done
    fail "no free ports"
}

# Sets BASE and ENDPOINTS for a new cluster.
choose_ports() {
    BASE=${BASE_PORT:-$(free_base)}
    ENDPOINTS=$(client_address 1),$(client_address 2),$(client_address 3)
}

client_address() { echo "127.0.0.1:$((BASE + $1))"; }
peer_address() { echo "127.0.0.1:$((BASE + 100 + $1))"; }

# Runs a command of scripts/cluster.sh, such as `kill 3`, on Quorate's cluster.
cluster() { scripts/cluster.sh "$@" --dir "$WORK/cluster" >/dev/null; }

start_quorate() {
    choose_ports
    cluster start --base-port "$BASE"
    PIDS=$(cat "$WORK"/cluster/node-*/pid | paste -sd, -)
}

start_etcd() {
    local id client peer members='' dir=$WORK/cluster
    choose_ports
    mkdir "$dir"
    PIDS=
    for id in 1 2 3; do members+=",m$id=http://$(peer_address $id)"; done
    for id in 1 2 3; do
        client=http://$(client_address $id) peer=http://$(peer_address $id)
        "$ETCD_BIN" --name "m$id" --data-dir "$dir/m$id" --initial-cluster "${members:1}" --initial-cluster-state new \
            --listen-client-urls "$client" --advertise-client-urls "$client" \
            --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" >"$dir/log-$id" 2>&1 </dev/null &
        CHILDREN+=($!) PIDS+=${PIDS:+,}$!
    done
    wait_for_etcd
}

# Waits until etcd answers a put.
wait_for_etcd() {
    local deadline=$((SECONDS + READY_SECONDS))
    until "$QUORATE_BIN" bench put --etcd "$ENDPOINTS" --clients 1 --duration 100ms --warmup 0s >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 5 "$WORK"/cluster/log-* >&2
            fail "etcd is not ready after $READY_SECONDS s"
        fi
        sleep 0.2
    done
}

stop_cluster() {
    if [ ${#CHILDREN[@]} -gt 0 ]; then
        # etcd can hang in a graceful shutdown, and its data is not needed.
        kill -KILL "${CHILDREN[@]}" || true
        wait "${CHILDREN[@]}" || true
    fi 2>/dev/null
    CHILDREN=()
    if [ -d "$WORK/cluster/node-1" ]; then cluster stop || true; fi
    rm -rf "$WORK/cluster"
}
