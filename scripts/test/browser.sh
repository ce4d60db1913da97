#!/bin/sh
# Checks and tests the page of the console and the playground. `make deps` installs what this needs.
#   scripts/test/browser.sh check          checks all JavaScript, also in examples/, with tsc and eslint
#   scripts/test/browser.sh test [ARGS…]   runs tests/browser in Chromium; ARGS go to `playwright test`
# Variables:
#   QUORATE_BIN      the program to test [default: the one of the slow tests, which is built first]
#   CHROMIUM         the browser [default: chromium, from the PATH]
#   FROM_SOURCE      if set, scripts and styles come from the source tree instead of the program
#   REQUIRE_BROWSER  if set, a missing tool is an error instead of a skip
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

tools=tests/browser/node_modules/.bin

give_up() {
    [ -z "${REQUIRE_BROWSER:-}" ] || fail "$2 is missing: run \`make deps\` as root, or install it"
    skip "$@"
    exit 0
}

case "${1:-}" in
    check)
        [ -x $tools/tsc ] || give_up "JavaScript" "Node with the packages of tests/browser"
        $tools/tsc --project tests/browser
        $tools/eslint --max-warnings 0 --config tests/browser/eslint.config.js tools/console/src examples/node tests/browser
        ;;
    test)
        shift
        [ -x $tools/playwright ] || give_up "the browser tests" "Node with the packages of tests/browser"
        CHROMIUM=$(command -v "${CHROMIUM:-chromium}") || give_up "the browser tests" "Chromium"
        [ -n "${QUORATE_BIN:-}${FROM_SOURCE:-}" ] || QUORATE_BIN=$(scripts/build.sh checked)
        QUORATE_BIN=$(realpath "${QUORATE_BIN:-$(target_dir)/checked/quorate}")
        export CHROMIUM QUORATE_BIN
        add_jitter
        exec $tools/playwright test --config tests/browser "$@"
        ;;
    *)
        echo "usage: $0 check | test [ARGS…]" >&2
        exit 2
        ;;
esac
