#!/bin/sh
# Runs the contract of the Rust, Python and Go libraries (tests/libraries/README.md).
#   scripts/test/libraries.sh ci [ARGS…]     the rows that are not marked as long
#   scripts/test/libraries.sh long [ARGS…]   the rows that are marked as long
#   scripts/test/libraries.sh all [ARGS…]    both; ARGS go to pytest, as in -k 'lost_responses and go'
# Variables:
#   QUORATE_BIN     the members' program [default: the slow tests' build]
#   QUORATE_WHEEL   the Python package [default: a wheel of the slow tests' build]
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

case "${1:-}" in
    ci) marks='not long' ;;
    long) marks=long ;;
    all) marks='' ;;
    *) fail "usage: $0 ci [ARGS…] | long [ARGS…] | all [ARGS…]" ;;
esac
shift

name="the contract of the libraries"
for tool in pytest ip nft tc haproxy; do can_check "$name" $tool || exit 0; done
has_go_for clients/go "$name" || exit 0
if ! unshare --net --mount --pid --fork nft add table bridge faults 2>/dev/null; then
    skip "$name" "root, network namespaces and nftables for bridges"
    exit 0
fi

work=$PWD/target/libraries
# Without a cache, each adapter and each row compiles all its imports.
export PYTHONPYCACHEPREFIX="$work/cache"
unset PYTHONDONTWRITEBYTECODE

program=$(scripts/build.sh checked)
go build -C clients/go -trimpath -buildvcs=false -o "$work/go-adapter" ./internal/adapter
wheel=${QUORATE_WHEEL:-$(python3 crates/python/backend/quorate_build.py "$work" checked)}
rm -rf "$work/site"
python3 -m zipfile --extract "$wheel" "$work/site"

python3 -m pytest -q -p no:cacheprovider tests/libraries -m "$marks" \
    --quorate="$(realpath "${QUORATE_BIN:-$program}")" \
    --rust-adapter="'${program%/*}/examples/adapter'" \
    --python-adapter="env 'PYTHONPATH=$work/site' 'PYTHONPYCACHEPREFIX=$work/cache' python3 '$PWD/tests/libraries/adapters/python.py'" \
    --go-adapter="'$work/go-adapter'" \
    "$@"
