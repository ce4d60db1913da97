#!/bin/sh
# Checks and tests the Python package. `make deps` installs what this needs.
#   scripts/test/python.sh check          runs ruff and mypy
#   scripts/test/python.sh ci [ARGS…]     runs the tests without the mark `long`
#   scripts/test/python.sh long [ARGS…]   runs the tests with that mark
#   scripts/test/python.sh all [ARGS…]    runs both; ARGS go to pytest, as in -k fork
# Variables:
#   QUORATE_WHEEL   the package to test [default: a wheel of the slow tests' build]
#   TOOLS           the virtual environment with pytest, ruff and mypy [default: target/tools]
#   REQUIRE_PYTHON  if set, a missing tool is an error instead of a skip
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

python=$TOOLS/bin/python3
work=$PWD/target/python
package=crates/python
export PYTHONPYCACHEPREFIX="$work/cache" PIP_DISABLE_PIP_VERSION_CHECK=1
# Without a cache, each worker of a web server compiles all its imports for seconds.
unset PYTHONDONTWRITEBYTECODE

need_tools() {
    "$python" -c 'import fastapi, mypy, pytest, ruff' 2>/dev/null && return
    [ -z "${REQUIRE_PYTHON:-}" ] || fail "pytest, ruff, mypy or FastAPI is missing: run \`make deps\`"
    skip "the $1 of the Python package" "pytest, ruff, mypy and FastAPI"
    exit 0
}

# run_tests MARKS [ARGS…]
run_tests() {
    need_tools tests
    wheel=${QUORATE_WHEEL:-$("$python" $package/backend/quorate_build.py "$work" checked)}
    wheel=$(realpath "$wheel")
    rm -rf "$work/site"
    "$python" -m pip install --quiet --no-index --target "$work/site" "$wheel"

    add_jitter
    QUORATE_TEST_WHEEL=$wheel PYTHONPATH=$work/site "$python" -m pytest -q -p no:cacheprovider $package/tests -m "$@"
}

case "${1:-}" in
    check)
        need_tools checks
        set -- examples/*.py examples/torture/python_*.py
        "$python" -m ruff check --no-cache --config $package/pyproject.toml $package "$@"
        "$python" -m ruff format --no-cache --config $package/pyproject.toml --diff $package "$@"
        "$python" -m mypy --config-file $package/pyproject.toml --cache-dir "$work/mypy" \
            $package/quorate $package/backend $package/tests/typed_usage.py "$@"
        ;;
    ci) shift && run_tests 'not long' "$@" ;;
    long) shift && run_tests long "$@" ;;
    all) shift && run_tests '' "$@" ;;
    *)
        echo "usage: $0 check | ci [ARGS…] | long [ARGS…] | all [ARGS…]" >&2
        exit 2
        ;;
esac
