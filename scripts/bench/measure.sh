# shellcheck shell=bash
# Measures one of: auth, backup, beside, check, cold, failover, growth, overload, soak, tls.

run_python python3 scripts/bench/measure.py "$@"
