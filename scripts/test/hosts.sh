#!/bin/sh
# Runs members and clients on separate hosts, which are network namespaces. The arguments go to tests/hosts/run.py.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

name="the tests on separate hosts"
for tool in python3 ip nft haproxy nginx kubectl curl; do can_check "$name" $tool || exit 0; done
if ! unshare --net --mount --pid --fork nft add table bridge faults 2>/dev/null; then
    skip "$name" "root, network namespaces and nftables for bridges"
    exit 0
fi
program=${QUORATE_BIN:-$(scripts/build.sh checked)}
add_jitter
exec python3 -B tests/hosts/run.py --quorate "$program" "$@"
