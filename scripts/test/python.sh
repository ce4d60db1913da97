#!/bin/sh
# Checks, tests and measures the Python package. `make deps` installs what this needs.
#   scripts/test/python.sh check                 runs ruff and mypy
#   scripts/test/python.sh test [ARGS…]          tests a wheel of the Rust tests' build; ARGS go to pytest
#   scripts/test/python.sh bench WHEEL [ARGS…]   compares a wheel with aetcd and PySyncObj
# Variables:
#   TOOLS           the virtual environment with pytest, ruff and mypy [default: target/tools]
#   REQUIRE_PYTHON  if set, a missing tool is an error instead of a note
set -eu
cd "$(dirname "$0")/../.."

python=${TOOLS:-target/tools}/bin/python3
work=$PWD/target/python
package=crates/python
export PYTHONPYCACHEPREFIX="$work/cache" PIP_DISABLE_PIP_VERSION_CHECK=1

need_tools() {
    "$python" -c 'import mypy, pytest, ruff' 2>/dev/null && return
    [ -z "${REQUIRE_PYTHON:-}" ] || { echo "error: pytest, ruff or mypy is missing: run \`make deps\`" >&2 && exit 1; }
    echo "note: pytest, ruff or mypy is missing: the Python package is not $1"
    exit 0
}

case "${1:-}" in
    check)
        need_tools checked
        set -- examples/election.py examples/torture/python_*.py scripts/bench-python.py
        "$python" -m ruff check --no-cache --config $package/pyproject.toml $package "$@"
        "$python" -m ruff format --no-cache --config $package/pyproject.toml --diff $package "$@"
        "$python" -m mypy --config-file $package/pyproject.toml --cache-dir "$work/mypy" \
            $package/quorate $package/backend $package/tests/typed_usage.py "$@"
        ;;
    test)
        shift
        need_tools tested
        wheel=$("$python" $package/backend/quorate_build.py "$work" test)
        rm -rf "$work/site"
        "$python" -m pip install --quiet --no-index --target "$work/site" "$wheel"
        QUORATE_TEST_WHEEL=$wheel PYTHONPATH=$work/site "$python" -m pytest -q -p no:cacheprovider $package/tests "$@"
        ;;
    bench)
        python3 -m venv --clear "$work/bench"
        "$work/bench/bin/pip" install --quiet aetcd==1.0.0 pysyncobj==0.3.17 "${2:?name a wheel}"
        shift 2
        "$work/bench/bin/python" scripts/bench-python.py "$@"
        ;;
    *)
        echo "usage: $0 check | test [ARGS…] | bench WHEEL [ARGS…]" >&2
        exit 2
        ;;
esac
