# shellcheck shell=bash
# Another name for `failover`.

# shellcheck source=/dev/null
. scripts/bench/failover.sh
