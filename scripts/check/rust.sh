#!/bin/sh
# Checks the format, the lints, the documentation and the dependencies of the Rust code.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

$CARGO fmt --all -- --check
$CARGO clippy --locked --workspace --all-targets --features cloud,otlp -- -D warnings
# The simulator is not among all targets, because `cargo test` leaves it out.
$CARGO clippy --locked --workspace --test sim --features cloud,otlp -- -D warnings
$CARGO clippy --locked --package quorate --no-default-features --lib -- -D warnings
# With an example among the targets, Cargo selects the same features as for clippy, and reuses the checked dependencies.
RUSTDOCFLAGS="-D warnings" $CARGO doc --locked --keep-going --no-deps --workspace --lib --example embedded --features cloud,otlp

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
