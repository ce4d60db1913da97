# shellcheck shell=bash
# Compares members that have one thread with members that have a pool of four.

answer_help
need_quorate
compare "$@"
