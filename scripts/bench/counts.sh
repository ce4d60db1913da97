# shellcheck shell=bash
# Counts the work of a put, of a get and of an idle second on each member. Needs strace.

need_quorate
need_yardsticks
run_python python3 scripts/bench/counts.py --quorate "$QUORATE_BIN" --yardsticks "$YARDSTICKS" --dir "$WORK" "$@"
