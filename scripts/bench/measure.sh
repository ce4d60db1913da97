# shellcheck shell=bash
# Checks the CPU time per operation (`check`), or runs at full load for a long time (`soak`).

run_python python3 scripts/bench/measure.py "$@"
