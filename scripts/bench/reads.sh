# shellcheck shell=bash
# Measures what each kind of read costs, embedded and across a network. Needs root and `make deps`.
# usage: scripts/bench/run.sh reads

[ $# = 0 ] || usage_error
need_hosts
need_quorate
"$QUORATE_BIN" bench get --embedded --duration 30s
PYTHONPATH=tests/hosts run_python python3 scripts/bench/distance/reads.py "$(realpath "$QUORATE_BIN")" "$WORK"
