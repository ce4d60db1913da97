#!/bin/sh
# Lints and type-checks all shell, Python and Go files, except those in scripts/check/exempt.txt.
# scripts/test/python.sh adds the stricter rules of the Python package.
# shellcheck disable=SC2046 # the lists of files are split into words
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

folders() { xargs -n 1 dirname | sort -u; }

check_shell() {
    shellcheck $({ sources '*.sh' && git grep --untracked -lE '^#!.*[/ ](ba)?sh$' -- ':(exclude,glob)**/*.*'; } | sort -u)
}

lint_python() {
    ruff check --no-cache --config 'lint.isort.known-first-party = ["quorate"]' $(sources '*.py' '*.pyi')
}

# Each folder is a program of its own, and two may have modules of the same name. Tests need no types.
check_python_types() {
    for folder in $(sources '*.py' ':!tests' ':!crates/python/tests' | folders); do
        MYPYPATH=scripts:scripts/bench/lib:tests/hosts:crates/python mypy --config-file crates/python/pyproject.toml \
            --follow-imports=silent --untyped-calls-exclude=network --cache-dir target/mypy --no-error-summary \
            $(sources ":(glob)$folder/*.py")
    done
}

# vet FOLDER
vet() {
    module=$1
    while [ ! -f "$module/go.mod" ] && [ "$module" != . ]; do module=$(dirname "$module"); done

    release=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' "$module/go.mod")
    if ! go list -f '{{context.ReleaseTags}}' runtime 2>/dev/null | grep -qFw "go$release"; then
        skip "$1" "Go $release"
        return
    fi

    if [ -x "$module/generate.sh" ]; then
        can_check "$1" protoc || return 0
        "$module/generate.sh"
    fi
    go vet -C "$module" -trimpath "$PWD/$1"/*.go
}

check_go() {
    unformatted=$(gofmt -l $(sources '*.go'))
    [ -z "$unformatted" ] || fail "run gofmt -w $unformatted"

    # Vetting the outside suites would compile etcd's server and Kubernetes, so the scripts that run them do that.
    for folder in $(sources '*.go' ':!tests/etcd-robustness' ':!tests/kubernetes-storage' | folders); do
        vet "$folder"
    done
}

git rev-parse --git-dir >/dev/null || fail "the checks find their files through git: run them in a clone"
if can_check "the shell scripts" shellcheck; then check_shell; fi
if can_check "the Python scripts" ruff; then lint_python; fi
if can_check "the Python scripts" mypy; then check_python_types; fi
if can_check "the Go programs" gofmt; then check_go; fi
