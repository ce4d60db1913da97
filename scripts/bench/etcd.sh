# shellcheck shell=bash
# Compares Quorate with etcd under the same load, and prints medians and ratios.

answer_help
need_quorate
need_etcd
compare "$@"
