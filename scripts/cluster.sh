#!/usr/bin/env bash
# Finds or builds the quorate binary, and runs `quorate cluster` with this script's arguments.
#
# Exits with 2 for an unknown command, and with 1 for any other failure. Only `run` keeps its exit codes.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
TARGET=${CARGO_TARGET_DIR:-target}
case $TARGET in /*) ;; *) TARGET=$ROOT/$TARGET ;; esac

usage() {
    cat <<'USAGE'
usage: scripts/cluster.sh COMMAND [arguments]

Runs `quorate cluster COMMAND`. `scripts/cluster.sh COMMAND --help` lists the command's options.

  start [--nodes 3|5]    start the members that are not running, and wait until they are ready
  run -- PROGRAM         run a program with a temporary cluster
  status                 show every member
  kill ID, restart ID    kill a member, or start it again. ID may be `leader`
  pause ID, resume ID    pause a member, or resume it
  isolate ID..., heal    cut the links between these members and the others, or restore all links
  stop, clean            stop all members, or delete the data of a stopped cluster

The members run QUORATE_BIN, or else a binary that is built in this checkout, or else the installed one.
If there is none, this script builds one.
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the first program that has the command `cluster`. QUORATE_BIN may be a release without it.
find_launcher() {
    local program remembered=
    if [ "$COMMAND" != start ] && [ -O "$DIR" ]; then remembered=$(readlink "$DIR/node-1/launcher" || true); fi
    for program in "${QUORATE_BIN:-}" "$TARGET/release/quorate" "$remembered" "$TARGET/debug/quorate" quorate; do
        if "$program" cluster --help >/dev/null 2>&1; then
            command -v "$program"
            return
        fi
    done
    return 1
}

build_launcher() {
    echo "There is no quorate binary yet. Building one takes a few minutes." >&2
    "$ROOT/scripts/deps.sh" --build >&2 && "$ROOT/scripts/build.sh" dev
}

# Lets later commands find the program that started the cluster, even without QUORATE_BIN.
remember_launcher() {
    case $LAUNCHER in /*) ;; *) LAUNCHER=$PWD/$LAUNCHER ;; esac
    [ "$LAUNCHER" -ef "$DIR/node-1/launcher" ] || ln -sf "$LAUNCHER" "$DIR/node-1/launcher"
}

# Runs `quorate cluster`, and passes signals on to it. Messages name this script. An unknown command has exit code 2,
# and every other failure has 1.
cluster() {
    local errors code=0
    errors=$(mktemp)
    "$LAUNCHER" cluster "$@" 2>"$errors" <&0 &
    trap 'kill $! 2>/dev/null; wait $! || true' INT TERM HUP
    wait $! || code=1
    if grep -q 'unrecognized subcommand' "$errors"; then code=2; fi

    # shellcheck disable=SC2016 # the backtick is part of the message
    sed 's/^quorate: /error: /; s|`quorate cluster |`scripts/cluster.sh |' "$errors" >&2
    rm -f "$errors"
    [ "$code" -eq 0 ] || exit "$code"
}

COMMAND=${1:-help}
case $COMMAND in help | -h | --help) usage && exit ;; esac
shift

DIR=${QUORATE_CLUSTER_DIR:-.cluster}
NEEDS_PROGRAM=false
case $COMMAND in start | restart | run) NEEDS_PROGRAM=true ;; esac
ARGUMENTS=()
while [ $# -gt 0 ]; do
    case $COMMAND:$1 in
    *:--) break ;;
    *:--dir) DIR=${2:-} ;;
    *:--dir=*) DIR=${1#*=} ;;
    *:--program | *:--program=*) NEEDS_PROGRAM=false ;;
    start:* | run:* | restart:--direct) ;;
    # The other commands accept the options of `start`, so that a caller can pass the same ones to all.
    *:--nodes | *:--base-port | *:--log-store)
        shift 2 || fail "$1 needs a value"
        continue
        ;;
    *:--tls | *:--direct)
        shift
        continue
        ;;
    esac
    ARGUMENTS+=("$1")
    shift
done
set -- ${ARGUMENTS[@]+"${ARGUMENTS[@]}"} "$@"

if $NEEDS_PROGRAM && [ -n "${QUORATE_BIN:-}" ] && ! command -v "$QUORATE_BIN" >/dev/null; then
    fail "QUORATE_BIN is $QUORATE_BIN, which does not exist: correct it, or unset it"
fi
LAUNCHER=$(find_launcher || build_launcher)
if $NEEDS_PROGRAM; then set -- --program="${QUORATE_BIN:-$LAUNCHER}" "$@"; fi

# `run` has the terminal and the exit code of the user's program.
if [ "$COMMAND" = run ]; then exec "$LAUNCHER" cluster run "$@"; fi
cluster "$COMMAND" "$@"
if [ "$COMMAND" = start ] && [ -d "$DIR/node-1" ]; then remember_launcher; fi
