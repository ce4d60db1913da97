# shellcheck shell=bash disable=SC2034 # The scripts that source this file use its variables.
# Starts and stops three members of etcd or of Quorate, for the scripts that compare them. Before sourcing this
# file, set BIN and BASE_PORT (empty for free ports), and define `fail`.

ETCD=${ETCD_BIN:-}
ETCD_RELEASE=3.7.4
DIR=target/bench
READY_SECONDS=60
mkdir -p "$DIR"

# Builds etcd in a directory. `go install` refuses etcd's module because of its replace directives.
build_etcd() (
    command -v go >/dev/null || fail "go is missing: install Go, or set ETCD_BIN"
    echo "building etcd $ETCD_RELEASE in $1; this takes a few minutes" >&2
    mkdir -p "$1"
    cd "$1" || exit
    echo "module etcd" >go.mod
    cat >main.go <<'GO'
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
GO
    go get "go.etcd.io/etcd/server/v3/etcdmain@v$ETCD_RELEASE"
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -o etcd
)

# Sets ETCD and ETCD_VERSION.
find_etcd() {
    if [ -z "$ETCD" ]; then
        ETCD=$DIR/etcd-$ETCD_RELEASE/etcd
        [ -x "$ETCD" ] || build_etcd "$(dirname "$ETCD")"
    fi
    ETCD_VERSION=$("$ETCD" --version | sed -n 's/^etcd Version: //p') || fail "cannot run $ETCD: check ETCD_BIN"
    echo "comparing with etcd $ETCD_VERSION ($ETCD)" >&2
}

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

RUN=$(mktemp -d "$DIR/run.XXXXXX")
RUN=$PWD/$RUN
ETCD_PIDS=()

stop_etcd() {
    local pid
    # A member can hang in a graceful shutdown, and its data is not needed.
    for pid in "${ETCD_PIDS[@]}"; do kill -KILL "$pid" 2>/dev/null || true; done
    for pid in "${ETCD_PIDS[@]}"; do wait "$pid" 2>/dev/null || true; done
    ETCD_PIDS=()
    rm -rf "$RUN/etcd"
}

stop_quorate() {
    [ -d "$RUN/quorate" ] || return 0
    scripts/cluster.sh stop --dir "$RUN/quorate" >/dev/null || true
    rm -rf "$RUN/quorate"
}

cleanup() {
    stop_etcd
    stop_quorate
    rm -rf "$RUN"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

# start_etcd and start_quorate start a cluster and set ENDPOINTS and PIDS.
start_etcd() {
    local base id members="" dir="$RUN/etcd"
    base=${BASE_PORT:-$(free_base)}
    mkdir -p "$dir"
    for id in 1 2 3; do members+=",m$id=http://127.0.0.1:$((base + 100 + id))"; done
    for id in 1 2 3; do
        "$ETCD" --name "m$id" --data-dir "$dir/m$id" --initial-cluster "${members:1}" --initial-cluster-state new \
            --listen-client-urls "http://127.0.0.1:$((base + id))" \
            --advertise-client-urls "http://127.0.0.1:$((base + id))" \
            --listen-peer-urls "http://127.0.0.1:$((base + 100 + id))" \
            --initial-advertise-peer-urls "http://127.0.0.1:$((base + 100 + id))" >"$dir/log-$id" 2>&1 </dev/null &
        ETCD_PIDS+=($!)
    done
    ENDPOINTS=127.0.0.1:$((base + 1)),127.0.0.1:$((base + 2)),127.0.0.1:$((base + 3))
    PIDS=$(IFS=,; echo "${ETCD_PIDS[*]}")
    wait_for_etcd
}

# Waits until etcd answers a put.
wait_for_etcd() {
    local deadline=$((SECONDS + READY_SECONDS))
    until "$BIN" bench put --etcd "$ENDPOINTS" --clients 1 --duration 100ms --warmup 0s >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 5 "$RUN"/etcd/log-* >&2
            fail "etcd is not ready after $READY_SECONDS s"
        fi
        sleep 0.2
    done
}

start_quorate() {
    local base
    base=${BASE_PORT:-$(free_base)}
    QUORATE_BIN=$BIN scripts/cluster.sh start --dir "$RUN/quorate" --base-port "$base" >/dev/null
    ENDPOINTS=127.0.0.1:$((base + 1)),127.0.0.1:$((base + 2)),127.0.0.1:$((base + 3))
    PIDS=$(cat "$RUN"/quorate/node-*/pid | paste -sd, -)
}
