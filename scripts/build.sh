#!/bin/sh
# Builds the binary that the tests use, and prints its path.
#   scripts/build.sh dev       unoptimized, for the demo, the playground and `make test`
#   scripts/build.sh checked   optimized, for the slow tests; also builds the simulator
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

# With an example or a test among the targets, Cargo selects the features of the tests, so they reuse this build.
case "${1:-}" in
    dev) $CARGO build --locked --bin quorate --example embedded && echo "$(target_dir)/debug/quorate" ;;
    checked) $CARGO build --locked --profile checked --bin quorate --test sim && echo "$(target_dir)/checked/quorate" ;;
    *) fail "usage: $0 dev | checked" ;;
esac
