#!/bin/sh
# Checks and tests the Python package. `make deps` installs what this needs.
#   scripts/test/python.sh check                 runs ruff and mypy
#   scripts/test/python.sh test [ARGS…]          tests a wheel of the slow tests' build; ARGS go to pytest
# Variables:
#   TOOLS           the virtual environment with pytest, ruff and mypy [default: target/tools]
#   REQUIRE_PYTHON  if set, a missing tool is an error instead of a skip
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

python=${TOOLS:-target/tools}/bin/python3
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

case "${1:-}" in
    check)
        need_tools checks
        set -- examples/*.py examples/torture/python_*.py
        "$python" -m ruff check --no-cache --config $package/pyproject.toml $package "$@"
        "$python" -m ruff format --no-cache --config $package/pyproject.toml --diff $package "$@"
        "$python" -m mypy --config-file $package/pyproject.toml --cache-dir "$work/mypy" \
            $package/quorate $package/backend $package/tests/typed_usage.py "$@"
        ;;
    test)
        shift
        need_tools tests
        wheel=$("$python" $package/backend/quorate_build.py "$work" checked)
        rm -rf "$work/site"
        "$python" -m pip install --quiet --no-index --target "$work/site" "$wheel"
        add_jitter
        QUORATE_TEST_WHEEL=$wheel PYTHONPATH=$work/site "$python" -m pytest -q -p no:cacheprovider $package/tests "$@"
        ;;
    *)
        echo "usage: $0 check | test [ARGS…]" >&2
        exit 2
        ;;
esac
