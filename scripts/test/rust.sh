#!/bin/sh
# Runs one part of the Rust tests (docs/testing.md).
#   scripts/test/rust.sh fast                   the tests without a tag, apart from the simulator and the model
#   scripts/test/rust.sh docs                   the examples in the documentation, and embedding.sh
#   scripts/test/rust.sh rust ci|long [ARGS…]   the tests with the tag `slow`, or `long`
#   scripts/test/rust.sh sim ci|long [ARGS…]    what only computes: the simulator, the model and the checker's tests
#   scripts/test/rust.sh build dev|checked      only builds what the tests need of that profile
# ARGS go to `cargo nextest run`, and can be parts of the tests' names.
# With JITTER_MS=N, the fast and slow tests run with random delays of up to N ms (scripts/test/jitter.c).
# shellcheck disable=SC2086 # CARGO and the lists of options are split into words
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

cores=$(getconf _NPROCESSORS_ONLN)
# Tests run this example. Clippy checks the others.
unoptimized="--tests --example service"
# The checker's tests run with the simulator's, because they too need to be optimized.
computing="--workspace --exclude quorate-codegen --test sim --test model --test identity --test check"

# Runs tests with Cargo alone. Most of them wait rather than compute, so there are more threads than cores.
cargo_test() {
    # Cargo has no time limit of its own for a test that hangs.
    if timeout --foreground 1m true 2>/dev/null; then
        set -- --config 'target."cfg(all())".runner="timeout --foreground 15m"' "$@"
    fi
    RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((cores + 4))} $CARGO test --locked --no-fail-fast "$@"
}

fast() {
    [ "$(uname)" = Linux ] || fail "the tests need Linux; \`make demo\` also runs on macOS"
    $CARGO test --locked --tests --no-run
    add_jitter
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM HUP
    {
        result=ok
        cargo_test --tests -- --quiet --skip smoke:: --skip ::slow:: --skip ::long:: || result=FAILED
        # The tests on real processes come last, one at a time, and are listed by name.
        cargo_test --test it -- --test-threads 1 smoke:: || result=FAILED
        echo $result >"$work/result"
    } | tee "$work/log"
    result=$(cat "$work/result")
    awk -v result="$result" '/^test result:/ { passed += $4; failed += $6 }
        END { printf "All fast tests: %s. %d passed; %d failed\n", result, passed, failed }' "$work/log"
    grep -q '^test smoke::' "$work/log" || fail "the tests on real processes did not run"
    [ "$result" = ok ]
}

docs() {
    $CARGO test --locked --doc -- --quiet
    scripts/test/embedding.sh
}

# real_time TAG [ARGS…]: runs tests that start the optimized binary.
real_time() {
    tag=$1 && shift
    can_check "the $tag tests" cargo-nextest || return 0

    QUORATE_TEST_BIN=${QUORATE_TEST_BIN:-$(scripts/build.sh checked)}
    export QUORATE_TEST_BIN
    add_jitter
    $CARGO nextest run --locked $unoptimized --test-threads $((cores + 2)) \
        --filterset "test(::$tag::) and not binary(check)" "$@"
}

# simulated FILTERSET [ARGS…]
simulated() {
    can_check "the simulator" cargo-nextest || return 0
    $CARGO nextest run --locked --cargo-profile checked $computing --show-progress counter --filterset "$@"
}

build_checked() {
    scripts/build.sh checked >/dev/null
    $CARGO build --locked --profile checked $computing --lib
}

part=${1:-}${2:+ $2}
shift $(($# < 2 ? $# : 2))
case $part in
    fast) fast ;;
    docs) docs ;;
    "rust ci") real_time slow "$@" ;;
    "rust long") real_time long "$@" ;;
    "sim ci") simulated 'not test(::long::)' "$@" ;;
    "sim long") simulated 'test(::long::)' "$@" ;;
    "build dev") $CARGO build --locked $unoptimized ;;
    "build checked") build_checked ;;
    *) fail "usage: $0 fast | docs | rust TIER [ARGS…] | sim TIER [ARGS…] | build PROFILE" ;;
esac
