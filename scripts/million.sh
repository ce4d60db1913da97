#!/usr/bin/env bash
# Loads a million keys into a local cluster of three members, kills one member with SIGKILL and restarts
# it. Prints the time until it is ready, and its memory and disk usage. Also times the console.
# Usage: `make million`, or scripts/million.sh [KEYS] [VALUE_BYTES]
set -euo pipefail
cd "$(dirname "$0")/.."

keys=${1:-1000000}
value_bytes=${2:-256}
base=${BASE_PORT:-17400}
bin=${QUORATE_BIN:-target/release/quorate}
bulk=${QUORATE_BULK:-target/release/examples/bulk}
# The program would warn about a variable that is not its own.
unset QUORATE_BULK
dir=$(mktemp -d)
endpoints=127.0.0.1:$((base + 1)),127.0.0.1:$((base + 2)),127.0.0.1:$((base + 3))

for program in "$bin" "$bulk"; do
    [ -x "$program" ] || { echo "error: $program does not exist: run \`make million\`" >&2; exit 1; }
done

cleanup() {
    scripts/cluster.sh stop --dir "$dir" >/dev/null 2>&1 || true
    rm -rf "$dir"
}
trap cleanup EXIT

member_pid() { cat "$dir/node-3/pid"; }

rss() { awk '/VmRSS/ { printf "%.0f MiB", $2 / 1024 }' "/proc/$(member_pid)/status"; }

QUORATE_BIN=$bin scripts/cluster.sh start --dir "$dir" --base-port "$base" >/dev/null
echo "loading $keys keys of $value_bytes bytes"
"$bulk" "$endpoints" "$keys" "$value_bytes"
echo "memory per member after loading: $(rss)"
"$bin" --endpoints "$endpoints" status
"$bin" --endpoints "$endpoints" --timeout 60s hash
QUORATE_BIN=$bin scripts/time-console.sh "$endpoints"
du -sh "$dir"/*/ 2>/dev/null | sed "s|$dir/||"

scripts/cluster.sh kill 3 --dir "$dir" >/dev/null
start=$(date +%s%N)
QUORATE_BIN=$bin scripts/cluster.sh restart 3 --dir "$dir" >/dev/null
end=$(date +%s%N)
echo "member 3 was killed and was ready again after $(((end - start) / 1000000)) ms; memory $(rss)"
"$bin" --endpoints "$endpoints" --timeout 60s hash
