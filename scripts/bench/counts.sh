# shellcheck shell=bash
# Counts the work of a put, of a get and of an idle second on each member. `--check` fails if it has grown. Needs strace.

need_quorate_and_yardsticks
run_python python3 scripts/bench/counts.py --quorate "$QUORATE_BIN" --yardsticks "$YARDSTICKS" --dir "$WORK" "$@"
