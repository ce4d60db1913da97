#!/bin/sh
# Lints and type-checks the scripts, and the examples in shell, Python and Go.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

if can_check "the shell scripts" shellcheck; then
    find scripts examples deploy -name '*.sh' -exec shellcheck {} +
    shellcheck deploy/debian/p* .ci/run
fi
if can_check "the Python scripts" ruff; then ruff check --no-cache examples scripts/bench/failover scripts/bench/size scripts/bench/lib tests/hosts; fi
if can_check "the Python scripts" mypy; then
    mypy --strict --cache-dir target/mypy scripts/bench/failover scripts/bench/size scripts/bench/lib
    # aetcd has no type information.
    mypy --strict --ignore-missing-imports --cache-dir target/mypy examples/torture
fi
for module in examples/go examples/torture/clientv3; do
    release=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' $module/go.mod)
    if go list -f '{{context.ReleaseTags}}' runtime 2>/dev/null | grep -qFw "go$release"; then
        [ -z "$(gofmt -l $module)" ] || fail "run gofmt -w $module"
        go vet -C $module -trimpath ./...
    else
        skip $module "Go $release"
    fi
done
