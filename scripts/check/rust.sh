#!/bin/sh
# Checks the format, the lints, the documentation and the dependencies of the Rust code.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

$CARGO fmt --all -- --check

export CARGO_BUILD_WARNINGS=deny
lint() { $CARGO "$@" --locked --profile lint --workspace --features cloud,otlp; }

lint clippy --all-targets
# The simulator is not among all targets, because `cargo test` leaves it out.
lint clippy --test sim
# This has to check the libraries again, so it does that without the features that only tests turn on.
lint doc --keep-going --no-deps --lib

features=$($CARGO tree --locked --package quorate --package quorate-python --all-features --edges normal --format '{f}')
case $features in *mutants* | *weak-secrets*) fail "a release would have a feature that is only for tests" ;; esac

if ! $CARGO deny --version >/dev/null 2>&1; then
    skip "the dependencies" cargo-deny
elif $CARGO deny --locked fetch db; then
    $CARGO deny --locked check
else
    skip "the security advisories" "the internet"
    $CARGO deny --locked check bans licenses sources
fi
