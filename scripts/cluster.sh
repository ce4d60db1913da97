#!/usr/bin/env bash
# Runs a local cluster of real nodes with `quorate cluster`. See `cluster.sh help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
TARGET=${CARGO_TARGET_DIR:-target}
case $TARGET in /*) ;; *) TARGET=$ROOT/$TARGET ;; esac
BIN=${QUORATE_BIN:-$TARGET/release/quorate}
DIR=.cluster
NODES=3
BASE_PORT=7400
LOG_STORE=wal
TLS=false

usage() {
    cat <<'USAGE'
usage: scripts/cluster.sh COMMAND [ID] [options]

  start        start all nodes and wait until the cluster is ready
  stop         stop all nodes (SIGTERM, then SIGKILL after 10 s)
  status       show every node
  kill ID      kill a node (SIGKILL)
  pause ID     pause a node (SIGSTOP)
  resume ID    resume a paused node (SIGCONT)
  isolate ID   cut the links between a node and the others; clients still reach it
  heal         restore all links, and wait until the isolated nodes have caught up
  restart ID   stop the node if it is running, start it, and wait until it is ready
  clean        delete the directory of a stopped cluster

For kill, pause, isolate and restart, ID may also be `leader`.

options:
  --nodes 3|5            number of nodes (start only; default 3)
  --dir DIR              directory for data, logs and pid files (default .cluster)
  --base-port N          node i serves clients on port N+i and peers on N+100+i (start only; default 7400)
  --log-store wal|sled   implementation of the Raft log (start only; default wal)
  --tls                  encrypt all connections, with certificates in DIR/certs (start only)
  --direct               connect the nodes without the relay that `isolate` needs, for benchmarks

environment: QUORATE_BIN   the program to run (default target/release/quorate)
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

need_binary() {
    [ -x "$BIN" ] || fail "$BIN does not exist: run \`make build\`, or set QUORATE_BIN"
}

# Prints a program that has the command `cluster`. BIN may be a release without it, and only `start` and
# `restart` need BIN at all. So the other candidates are the program that started the cluster, the builds in
# this checkout, and the installed one.
find_launcher() {
    local program remembered=
    if [ -O "$DIR" ]; then remembered=$DIR/node-1/launcher; fi
    for program in "$BIN" "$remembered" "$TARGET"/{release,quick,debug}/quorate quorate; do
        if "$program" cluster --help >/dev/null 2>&1; then
            command -v "$program"
            return
        fi
    done
    fail "found no program with the command \`quorate cluster\`: run \`make build\`, or set QUORATE_BIN"
}

remember_launcher() {
    case $LAUNCHER in /*) ;; *) LAUNCHER=$PWD/$LAUNCHER ;; esac
    [ "$LAUNCHER" -ef "$DIR/node-1/launcher" ] || ln -sf "$LAUNCHER" "$DIR/node-1/launcher"
}

# Runs `quorate cluster`, and passes signals on to it. Every failure has exit code 1, and a message that names
# this script.
cluster() {
    local errors code=0
    LAUNCHER=$(find_launcher)
    errors=$(mktemp)
    "$LAUNCHER" cluster "$COMMAND" --dir="$DIR" "$@" 2>"$errors" &
    trap 'kill $! 2>/dev/null; wait $! || true' INT TERM HUP
    wait $! || code=1
    # shellcheck disable=SC2016 # the backtick is part of the message
    sed 's/^quorate: /error: /; s|`quorate cluster |`scripts/cluster.sh |' "$errors" >&2
    rm -f "$errors"
    [ "$code" -eq 0 ] || exit 1
}

need_id() {
    [ -n "$ID" ] || fail "\`$COMMAND\` needs a node id"
}

COMMAND=${1:-help}
[ $# -eq 0 ] || shift
ID=
while [ $# -gt 0 ]; do
    case $1 in
    --nodes | --dir | --base-port | --log-store)
        [ $# -ge 2 ] || fail "$1 needs a value"
        case $1 in
        --nodes) NODES=$2 ;;
        --dir) DIR=$2 ;;
        --base-port) BASE_PORT=$2 ;;
        --log-store) LOG_STORE=$2 ;;
        esac
        shift 2
        ;;
    --tls) TLS=true; shift ;;
    --direct) export QUORATE_CLUSTER_DIRECT=true; shift ;;
    -h | --help) COMMAND=help; shift ;;
    -*) fail "unknown option $1: see \`scripts/cluster.sh help\`" ;;
    *)
        [ -z "$ID" ] || fail "unexpected argument $1"
        ID=$1
        shift
        ;;
    esac
done

case $COMMAND in
start)
    need_binary
    cluster --program="$BIN" --nodes="$NODES" --base-port="$BASE_PORT" --log-store="$LOG_STORE" --tls="$TLS"
    remember_launcher
    ;;
stop | status | heal | clean) cluster ;;
kill | pause | resume | isolate) need_id; cluster "$ID" ;;
restart) need_id; need_binary; cluster --program="$BIN" "$ID" ;;
help | -h | --help) usage ;;
*)
    echo "error: unknown command $COMMAND" >&2
    usage >&2
    exit 2
    ;;
esac
