# shellcheck shell=bash
# Loads a million keys into three members, times the console, and kills and restarts a member.
# Prints the time until that member is ready, and its memory and disk usage.
# usage: [QUORATE_BULK=CLIENT] scripts/bench/run.sh million [KEYS] [VALUE_BYTES]

keys=${1:-1000000}
value_bytes=${2:-256}
QUORATE_BULK=${QUORATE_BULK:-$RELEASE_DIR/examples/bulk}
# The `quorate` binary would warn about a variable that is not its own.
export -n QUORATE_BULK

need_quorate
need QUORATE_BULK million

rss() { awk '/VmRSS/ { printf "%.0f MiB", $2 / 1024 }' "/proc/${PIDS##*,}/status"; }

start_cluster quorate
echo "loading $keys keys of $value_bytes bytes"
"$QUORATE_BULK" "$ENDPOINTS" "$keys" "$value_bytes"
echo "memory per member after loading: $(rss)"
"$QUORATE_BIN" --endpoints "$ENDPOINTS" status
"$QUORATE_BIN" --endpoints "$ENDPOINTS" --timeout 60s hash
scripts/bench/run.sh console "$ENDPOINTS"
(cd "$WORK/cluster" && du -sh -- */ 2>/dev/null)

cluster kill 3
start=$(date +%s%N)
cluster restart 3
end=$(date +%s%N)
echo "member 3 was killed and was ready again after $(((end - start) / 1000000)) ms; memory $(rss)"
"$QUORATE_BIN" --endpoints "$ENDPOINTS" --timeout 60s hash
