#!/bin/sh
# Prepares the cache of `.ci/run` for a new clone: removes the workspace's crates, and bounds the size of the rest.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

# This is about twice what the checks of a release leave, so there is room for an update of the dependencies.
gib_max=12

# Cargo compares only modification times, so it could take another clone's crates for ours.
for profile in dev checked lint; do
    $CARGO clean --locked --quiet --workspace --profile $profile
done
$CARGO clean --locked --quiet --workspace --profile lint --target aarch64-apple-darwin
rm -rf "${CI_CACHE:?}/build/tmp"

kib=$(du -sk "$CI_CACHE" | cut -f 1)
if [ "$kib" -gt $((gib_max << 20)) ]; then
    echo "emptying $CI_CACHE, which exceeds $gib_max GiB"
    rm -rf "$CI_CACHE/build" "$CI_CACHE/tools" "$CI_CACHE/upgrade"
fi
