# shellcheck shell=bash
# Measures the first key, the last key and the count of a work queue, in a small prefix and in a large one.

need_quorate
run_python python3 scripts/bench/work_queue.py --quorate "$QUORATE_BIN" --dir "$WORK" "$@"
