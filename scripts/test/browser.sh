#!/bin/sh
# Checks and tests the pages: the console, the playground and the report. `make deps` installs what this needs.
#   scripts/test/browser.sh check          runs tsc and eslint on all JavaScript that is not in scripts/check/exempt.txt
#   scripts/test/browser.sh ci [ARGS…]     runs the tests without the tag @long in Chromium; ARGS go to `playwright test`
#   scripts/test/browser.sh long [ARGS…]   runs the tests with that tag, which include a short check in Firefox
# Variables:
#   QUORATE_BIN      the program to test [default: the one of the slow tests, which is built first]
#   CHROMIUM         the browser [default: chromium, from the PATH]
#   FIREFOX          the second browser [default: firefox-esr, from the PATH]
#   FROM_SOURCE      if set, scripts and styles come from the source tree instead of the program
#   REQUIRE_BROWSER  if set, a missing tool is an error instead of a skip
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

tools=tests/browser/node_modules/.bin

lacks() {
    [ -z "${REQUIRE_BROWSER:-}" ] || fail "$2 is missing: run \`make deps\` as root, or install it"
    skip "$@"
}

give_up() {
    lacks "$@"
    exit 0
}

case "${1:-}" in
    check)
        [ -x $tools/tsc ] || give_up "JavaScript" "Node with the packages of tests/browser"
        files=$(sources '*.js' '*.mjs' '*.cjs')
        # tsc takes either a project or a list of files, so the list becomes a project.
        project=tests/browser/node_modules/all-files.json
        list=$(echo "$files" | sed 's|.*|"../../../&",|')
        echo "{\"extends\": \"../tsconfig.json\", \"files\": [$list]}" >$project
        $tools/tsc --project $project
        # shellcheck disable=SC2086 # one word per file
        $tools/eslint --max-warnings 0 --config tests/browser/eslint.config.js $files
        ;;
    ci | long)
        TIER=$1
        shift
        [ -x $tools/playwright ] || give_up "the browser tests" "Node with the packages of tests/browser"
        CHROMIUM=$(command -v "${CHROMIUM:-chromium}") || give_up "the browser tests" "Chromium"
        FIREFOX=$(command -v "${FIREFOX:-firefox-esr}") || [ "$TIER" = ci ] || lacks "the check in Firefox" "Firefox"
        [ -n "${QUORATE_BIN:-}${FROM_SOURCE:-}" ] || QUORATE_BIN=$(scripts/build.sh checked)
        QUORATE_BIN=$(realpath "${QUORATE_BIN:-$(target_dir)/checked/quorate}")
        export CHROMIUM FIREFOX QUORATE_BIN TIER
        add_jitter
        exec $tools/playwright test --config tests/browser "$@"
        ;;
    *)
        echo "usage: $0 check | ci [ARGS…] | long [ARGS…]" >&2
        exit 2
        ;;
esac
