# shellcheck shell=bash
# Measures an idle cluster and one client, beside etcd and the least that this machine needs.

answer_help
need_quorate_and_yardsticks
need_etcd
compare "$@"
