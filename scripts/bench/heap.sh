# shellcheck shell=bash
# Checks that the heap of a small store stays small over a million ordinary requests.

need_quorate
run_python python3 scripts/bench/size/heap.py --quorate "$QUORATE_BIN" --dir "$WORK" "$@"
