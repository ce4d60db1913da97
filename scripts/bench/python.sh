# shellcheck shell=bash
# Compares a wheel of the Python package with aetcd and PySyncObj.
# usage: scripts/bench/run.sh python WHEEL [--seconds N]
#
#   --seconds N  the time for each figure (default 2)

[ $# -gt 0 ] || usage_error
python3 -m venv "$WORK/venv"
"$WORK/venv/bin/pip" install --quiet --disable-pip-version-check aetcd==1.0.0 pysyncobj==0.3.17 "$1"
run_python "$WORK/venv/bin/python" scripts/bench/python.py "${@:2}"
