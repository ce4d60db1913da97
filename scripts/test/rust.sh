#!/bin/sh
# Runs one part of the Rust tests (docs/testing.md).
#   scripts/test/rust.sh fast       all but the simulator and the tests in tests/slow.txt
#   scripts/test/rust.sh docs       the examples in the documentation, and embedding.sh
#   scripts/test/rust.sh slow       the tests in tests/slow.txt
#   scripts/test/rust.sh sim        what only computes: the model, the simulator and the checker's tests
#   scripts/test/rust.sh long-slow  the tests in tests/long.txt, which `slow` leaves out
#   scripts/test/rust.sh long-sim   the simulator's tests named `long_tier::…`, which `sim` leaves out
# With JITTER_MS=N, the fast and slow tests run with random delays of up to N ms (scripts/test/jitter.c).
# shellcheck disable=SC2046,SC2086 # CARGO and the lists of names are split into words
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

cores=$(getconf _NPROCESSORS_ONLN)
# These print the test runner's arguments that select, or skip, the list `slow` or `long`.
only() { grep '^[^#]' "tests/$1.txt"; }
without() { only "$1" | sed 's/^/--skip /'; }
has_nextest() { $CARGO nextest --version >/dev/null 2>&1; }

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
    scripts/stage.sh $CARGO test --locked --tests --no-run
    add_jitter
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM HUP
    {
        result=ok
        cargo_test --tests -- --quiet --skip smoke:: $(without slow) || result=FAILED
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

# real_time FILTER…: runs tests that start the optimized binary.
real_time() {
    QUORATE_TEST_BIN=${QUORATE_TEST_BIN:-$(scripts/build.sh checked)}
    export QUORATE_TEST_BIN
    add_jitter
    if has_nextest; then
        # The checker's tests run with the simulator's, where they are optimized.
        $CARGO nextest run --locked --test-threads $((cores + 2)) --filterset 'not binary(check)' -- "$@"
    else
        # This also builds the examples, which tests run.
        $CARGO test --locked --no-run
        $CARGO test --locked --no-fail-fast --tests -- --test-threads 1 "$@"
    fi
}

# simulated FILTER…: simulated time does not depend on the machine, so these give way to the tests beside them.
simulated() {
    # The build does not give way, because other stages wait for Cargo's lock.
    $CARGO test --locked --profile checked --test sim --test check --no-run
    if has_nextest; then
        nice -n 19 $CARGO nextest run --locked --cargo-profile checked --test sim --test check --show-progress counter -- "$@"
    else
        nice -n 19 $CARGO test --locked --profile checked --test sim -- "$@"
    fi
}

docs() {
    $CARGO test --locked --doc -- --quiet
    scripts/test/embedding.sh
}

sim() {
    $CARGO test --locked --profile checked --package quorate-model --no-run
    nice -n 19 $CARGO test --locked --profile checked --package quorate-model -- --quiet
    simulated --skip long_tier::
}

case "${1:-}" in
    fast) fast ;;
    docs) docs ;;
    slow) real_time $(only slow) $(without long) ;;
    sim) sim ;;
    long-slow) real_time $(only long) ;;
    long-sim) simulated long_tier:: ;;
    *) fail "usage: $0 fast | docs | slow | sim | long-slow | long-sim" ;;
esac
