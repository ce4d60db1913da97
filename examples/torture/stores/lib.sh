# shellcheck shell=bash
# What the scripts in this folder share. The test's output and the servers' files go to a new directory, $WORK.
# shellcheck disable=SC2016 # the test's shells expand the variables in its commands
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

# serve SERVER CLIENT OPTION…: tests a store. SERVER is a function of the calling script that runs one server, and CLIENT
# is a program in this folder, with its arguments.
serve() {
    command -v "$QUORATE" >/dev/null || fail "quorate is missing: add it to the PATH, or set QUORATE_BIN"
    WORK=$(mktemp -d "${TMPDIR:-/tmp}/torture.XXXXXX")
    # Under root, a server may run as a user of its own.
    chmod a+x "$WORK"

    export HERE PYTHON
    SERVER=$(declare -f "$1")$'\n'$1 exec "$QUORATE" torture --out "$WORK/run" \
        --serve 'exec bash -euc "$SERVER"' --client "\"\$PYTHON\" \"\$HERE\"/$2" "${@:3}"
}
