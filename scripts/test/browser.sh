#!/bin/sh
# Checks and tests the page of the console and the playground. `make deps` installs what this needs.
#   scripts/test/browser.sh check          checks all JavaScript, also in examples/, with tsc and eslint
#   scripts/test/browser.sh test [ARGS…]   runs tests/browser in Chromium; ARGS go to `playwright test`
# Variables:
#   QUORATE_BIN      the program to test [default: the one that the Rust tests have built]
#   CHROMIUM         the browser [default: chromium, from the PATH]
#   FROM_SOURCE      if set, scripts and styles come from the source tree instead of the program
#   REQUIRE_BROWSER  if set, a missing tool is an error instead of a note
set -eu
cd "$(dirname "$0")/../.."

tools=tests/browser/node_modules/.bin

skip() {
    if [ -n "${REQUIRE_BROWSER:-}" ]; then
        echo "error: $1: run \`make deps\` as root, or install it" >&2
        exit 1
    fi
    echo "note: $1: $2"
    exit 0
}

case "${1:-}" in
    check)
        [ -x $tools/tsc ] || skip "Node with the packages of tests/browser is missing" "JavaScript is not checked"
        $tools/tsc --project tests/browser
        $tools/eslint --max-warnings 0 --config tests/browser/eslint.config.js crates/console/src examples/node tests/browser
        ;;
    test)
        shift
        [ -x $tools/playwright ] || skip "Node with the packages of tests/browser is missing" "the browser tests are skipped"
        CHROMIUM=$(command -v "${CHROMIUM:-chromium}") || skip "Chromium is missing" "the browser tests are skipped"
        QUORATE_BIN=$(realpath "${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/debug/quorate}")
        export CHROMIUM QUORATE_BIN
        exec $tools/playwright test --config tests/browser "$@"
        ;;
    *)
        echo "usage: $0 check | test [ARGS…]" >&2
        exit 2
        ;;
esac
