#!/bin/sh
# Counts how often `quorate torture` finds known bugs. The arguments go to scripts/test/track_record/run.py.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

can_check "the planted bugs" python3 || exit 0
program=${QUORATE_BIN:-$(scripts/build.sh checked)}
PYTHONPATH=scripts exec python3 -B scripts/test/track_record/run.py --quorate "$program" "$@"
