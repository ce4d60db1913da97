#!/usr/bin/env bash
# Runs many suites so that no core stays idle, and ends with each stage's result and time. A failure stops nothing.
#   scripts/test/stages.sh PART…
# Parts:
#   check     make check
#   ci        make test, and the other tests that each change must pass
#   long      the long tier
#   upgrade   make upgrade-test
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/lib.sh

[[ "$* " =~ ^((check|ci|long|upgrade) )+$ ]] || fail "usage: $0 [check] [ci] [long] [upgrade]"
parts=" $* "
wants() { [[ $parts = *" $1 "* ]]; }

tiers=()
for tier in ci long; do
    if wants $tier; then tiers+=("$tier"); fi
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# stage NAME COMMAND…: runs a command, and records its result and time. A skipped test fails it if REQUIRE_ALL is set.
stage() (
    name=$1 result=passed TIMEFORMAT='%0R %0U %0S'
    shift

    { times=$({ time scripts/skips.sh "$@" >&3 2>&4; } 2>&1) || result=FAILED; } 3>&1 4>&2
    echo "$result ${times:-0 0 0} $name" >>"$work/stages"
)

# suites TIER SUITE…
suites() {
    for suite in "${@:2}"; do stage "$1: $suite" scripts/test/suite.sh "$1" "$suite"; done
}

# together FUNCTION…: runs the functions at once. They form a pipeline, because a background job would ignore SIGINT,
# and so would the programs that tests interrupt.
together() {
    [ $# -gt 0 ] || return 0
    { "$1" </dev/null >&5 | together "${@:2}" >&5; } 5>&1
}

tools() {
    stage tools scripts/deps.sh
    if wants long; then stage "tools: long" scripts/deps.sh --long; fi
}

unoptimized() {
    stage "build: dev" scripts/test/rust.sh build dev

    if wants ci; then
        stage "make test" make --no-print-directory test
        suites ci docs
    fi
}

optimized() { stage "build: checked" scripts/test/rust.sh build checked; }

# These only compute, so they use the CPU time that the other tests leave while they wait.
computing() {
    renice -n 19 -p $BASHPID >/dev/null

    if wants check; then stage "make check" make --no-print-directory --assume-old=deps check; fi
    for tier in "${tiers[@]}"; do suites "$tier" sim; done
    if wants long; then suites long targets; fi
}

# The suites of these two mostly wait, so they share the machine. Some of the Rust tests need all of it.
clients() { suites "$tier" python go browser; }
hosts() { suites "$tier" libraries hosts planted; }

real_time() {
    for tier in "${tiers[@]}"; do
        together clients hosts
        suites "$tier" rust
    done

    if wants upgrade; then stage "make upgrade-test" make --no-print-directory --assume-old=deps upgrade-test; fi
}

all_stages() {
    together tools unoptimized optimized
    together computing real_time
}

summarize() {
    local cpu=0

    printf '\n%-7s %8s %8s  %s\n' result seconds CPU 'stage (several run at a time)'
    while read -r result elapsed user system name; do
        printf '%-7s %8d %8d  %s\n' "$result" "$elapsed" $((user + system)) "$name"
        cpu=$((cpu + user + system))
    done <"$work/stages"
    printf '%-7s %8d %8d  total, on %s cores of %s\n\n' "$1" "$SECONDS" "$cpu" "$(nproc)" "$(processor)"

    grep -aE '^All fast tests|^ *[0-9]+ (passed|failed)|^ +Summary ' "$work/output" || true
}

processor() { sed -n '/^model name/ { s/.*: //p; q }' /proc/cpuinfo; }

scripts/deps.sh --build
all_stages 2>&1 | tee "$work/output" || echo "FAILED 0 0 0 a stage that was killed" >>"$work/stages"

if grep -q ^FAILED "$work/stages"; then
    summarize FAILED
    exit 1
fi
summarize passed
