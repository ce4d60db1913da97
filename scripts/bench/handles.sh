# shellcheck shell=bash
# Measures the calls of a `Node` and of a `Client`, with one caller and with 64. Needs `make yardsticks`.
# usage: scripts/bench/run.sh handles [MILLISECONDS_FOR_EACH_ROW]

need_yardsticks
TMPDIR=$WORK "$YARDSTICKS/handles" "$@"
