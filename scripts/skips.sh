#!/bin/sh
# Runs a command, and then lists the checks and tests that it has skipped: scripts/skips.sh COMMAND…
#
# A skip is a line `NAME: needs WHAT` in the file that SKIP_LOG names. With REQUIRE_ALL=1, a skip is an error,
# unless what it needs is "the internet".
set -eu
# Only the outermost call prints the list.
[ -z "${SKIP_LOG:-}" ] || exec "$@"

SKIP_LOG=$(mktemp)
export SKIP_LOG
trap 'rm -f "$SKIP_LOG"' EXIT
trap 'exit 130' INT TERM HUP

code=0
"$@" || code=$?
if [ -s "$SKIP_LOG" ]; then
    printf '\nSkipped on this machine:\n'
    sort -u "$SKIP_LOG" | sed 's/^/  /'
fi
if [ "${REQUIRE_ALL:-0}" != 0 ] && grep -qv ': needs the internet$' "$SKIP_LOG"; then
    echo "error: REQUIRE_ALL is set, so every check and test must run" >&2
    exit 1
fi
exit $code
