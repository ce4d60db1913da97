#!/bin/sh
# Lints and type-checks the scripts, and the examples in shell, Python and Go.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

if can_check "the shell scripts" shellcheck; then
    find scripts examples deploy -name '*.sh' -exec shellcheck {} +
    shellcheck deploy/debian/p* .ci/run
fi
if can_check "the Python scripts" ruff; then ruff check --no-cache examples/torture scripts/bench/distance scripts/bench/failover scripts/bench/lib scripts/bench/light scripts/bench/pauses scripts/bench/size scripts/rig.py tests/hosts; fi
if can_check "the Python scripts" mypy; then
    mypy --strict --cache-dir target/mypy scripts/bench/failover scripts/bench/light scripts/bench/size scripts/rig.py
    # The test hosts have no type annotations.
    for folder in scripts/bench/distance scripts/bench/pauses; do
        MYPYPATH=scripts:scripts/bench/lib:tests/hosts mypy --strict --follow-imports=silent --untyped-calls-exclude=network \
            --cache-dir target/mypy $folder scripts/bench/lib
    done
    # aetcd has no type information.
    mypy --strict --ignore-missing-imports --cache-dir target/mypy examples/torture
fi
for package in examples/go examples/torture/clientv3 tests/etcd-failover/fleet; do
    release=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' "${package%/fleet}/go.mod")
    if go list -f '{{context.ReleaseTags}}' runtime 2>/dev/null | grep -qFw "go$release"; then
        [ -z "$(gofmt -l $package)" ] || fail "run gofmt -w $package"
        go vet -C $package -trimpath ./...
        if [ $package = tests/etcd-failover/fleet ]; then
            # These load generators are built in the same module.
            [ -z "$(gofmt -l scripts/bench)" ] || fail "run gofmt -w scripts/bench"
            for file in scripts/bench/*/*.go; do go vet -C $package -trimpath "$PWD/$file"; done
        fi
    else
        skip $package "Go $release"
    fi
done
# Vetting these would compile etcd's server and Kubernetes, so the nightly workflow does that.
if can_check "the format of the outside suites" gofmt; then
    for package in tests/etcd-robustness tests/kubernetes-storage; do
        [ -z "$(gofmt -l $package)" ] || fail "run gofmt -w $package"
    done
fi
