# shellcheck shell=bash
# Checks that half an hour of full load causes no election.

need_quorate
run_python python3 scripts/bench/soak.py --quorate "$QUORATE_BIN" --dir "$WORK" "$@"
