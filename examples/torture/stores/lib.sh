# shellcheck shell=bash
# What the scripts in this folder share. The store's files and the test's output go to a new directory, $WORK.
set -eu

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
QUORATE=${QUORATE_BIN:-quorate}

fail() {
    echo "error: $*" >&2
    exit 3
}

# find_python MODULE: sets PYTHON. Debian's packages are installed only for Debian's own Python.
find_python() {
    for PYTHON in python3 /usr/bin/python3; do
        if "$PYTHON" -c "import $1" 2>/dev/null; then return; fi
    done
    return 1
}

# prepare COUNT: sets WORK, and PORTS to that many free ports. On exit, it ends each process that has a file $WORK/*.pid.
prepare() {
    command -v "$QUORATE" >/dev/null || fail "quorate is missing: add it to the PATH, or set QUORATE_BIN"
    WORK=$(mktemp -d "${TMPDIR:-/tmp}/torture.XXXXXX")
    export HERE PYTHON WORK
    trap 'cat "$WORK"/*.pid 2>/dev/null | xargs kill -KILL 2>/dev/null || true' EXIT

    # shellcheck disable=SC2034 # the scripts use it
    read -ra PORTS < <("$PYTHON" -c "import socket
servers = [socket.create_server(('127.0.0.1', 0)) for _ in range($1)]
print(*(server.getsockname()[1] for server in servers))")
}

# await WHAT COMMAND…: repeats the command until it succeeds, for at most a minute.
await() {
    local deadline=$((SECONDS + 60))
    until "${@:2}" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "$1 did not start: see $WORK"
        sleep 0.2
    done
}

torture() { "$QUORATE" torture --store other --out "$WORK/run" "$@"; }
