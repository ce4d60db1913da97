#!/usr/bin/env bash
# Runs one stage of the tests inside the guest: stages.sh prepare | TEST:FUNCTION
# TEST names a file beside this one, which also defines `show_logs`.
set -Eeuo pipefail

fail() {
    echo "error: $*" >&2
    exit 1
}

step() { echo "-- $*"; }

# eventually COMMAND…: repeats a command until it succeeds, and prints its last output if it never does.
eventually() {
    local deadline=$((SECONDS + 120)) output
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "timed out: $*: $output"
        sleep 3
    done
}

# prints TEXT COMMAND…: succeeds if the command prints exactly this text.
prints() {
    local output
    output=$("${@:2}") || return
    [ "$output" = "$1" ] || { echo "expected $1, got $output" && false; }
}

# says PATTERN COMMAND…: succeeds if the command's output has a match, whatever its exit code.
says() {
    local output
    output=$("${@:2}" 2>&1 || true)
    grep -E "$1" <<<"$output" || { echo "expected $1, got $output" && false; }
}

# An emulated client can need more than the default timeout.
client() { quorate --timeout 60s "$@"; }

# Stands in for a registry.
import_base_image() {
    docker import /opt/base.tar debian:bookworm-slim
    sync
}

[ "$HOSTNAME" = quorate-guest ] || fail "this script changes the whole machine: run make deploy-test"
cd /root
if [ "$1" = prepare ]; then
    import_base_image
    exit
fi

# shellcheck source=/dev/null
. "/input/${1%:*}.sh"
# Without the pipe, programs would take the serial port for a terminal, and draw progress bars.
(
    trap 'echo "error: lines $LINENO ${BASH_LINENO[*]} of ${FUNCNAME[*]}: $BASH_COMMAND" >&2' ERR
    trap '[ $? = 0 ] || show_logs' EXIT
    "${1#*:}"
) 2>&1 | cat
