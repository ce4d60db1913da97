#!/bin/sh
# Runs the tests that one suite has in one tier (docs/testing.md): scripts/test/suite.sh ci|long SUITE [ARGS…]
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

case ${1:-}/${2:-} in
    ci/?* | long/?*) tier=$1 suite=$2 && shift 2 ;;
    *) fail "usage: $0 ci|long SUITE [ARGS…]" ;;
esac

no_arguments() { [ $# -eq 0 ] || fail "the suite $suite takes no arguments"; }

case $tier/$suite in
    ci/docs) no_arguments "$@" && scripts/test/rust.sh docs ;;
    long/targets) no_arguments "$@" && scripts/check/targets.sh ;;
    */rust | */sim) scripts/test/rust.sh "$suite" "$tier" "$@" ;;
    */python | */go | */libraries | */browser) "scripts/test/$suite.sh" "$tier" "$@" ;;
    */hosts) scripts/test/hosts.sh --tier "$tier" "$@" ;;
    */planted) scripts/test/track-record.sh --tier "$tier" "$@" ;;
    *)
        fail "the tier $tier has no suite $suite: both tiers have rust, sim, python, go, libraries, browser, hosts and" \
            "planted, ci also has docs, and long has targets"
        ;;
esac
