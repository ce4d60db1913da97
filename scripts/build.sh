#!/bin/sh
# Builds the binary that the tests use, and prints its path.
#   scripts/build.sh dev       unoptimized, for the demo, the playground and `make test`
#   scripts/build.sh checked   optimized, for the slow tests; also builds the Rust adapter of tests/libraries
set -eu
cd "$(dirname "$0")/.."
. scripts/lib.sh

# With an example among the targets, Cargo selects the features of the tests, so they reuse this build.
case "${1:-}" in
    dev) $CARGO build --locked --bin quorate --example embedded && echo "$(target_dir)/debug/quorate" ;;
    checked) $CARGO build --locked --profile checked --bin quorate --example adapter && echo "$(target_dir)/checked/quorate" ;;
    *) fail "usage: $0 dev | checked" ;;
esac
