# shellcheck shell=bash
# Compares the puts of the two Raft logs, `wal` and `sled`.

answer_help
need_quorate
compare "$@"
