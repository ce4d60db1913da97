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
            --follow-imports=silent --untyped-calls-exclude=network --cache-dir "$TOOLS/mypy" --no-error-summary \
            $(sources ":(glob)$folder/*.py")
    done
}

# vet FOLDER
vet() {
    module=$1
    while [ ! -f "$module/go.mod" ] && [ "$module" != . ]; do module=$(dirname "$module"); done

    has_go_for "$module" "$1" || return 0
    go vet -C "$module" -trimpath "$PWD/$1"/*.go
}

check_go_module() {
    go vet -C clients/go -trimpath ./...

    can_check "the generated Go code" protoc || return 0
    fresh=$(mktemp -d)
    trap 'rm -rf "$fresh"' EXIT
    clients/go/generate.sh "$fresh"
    diff -rq "$fresh" clients/go/internal/pb || fail "the generated Go code is out of date: run \`make proto\`"
}

check_go() {
    unformatted=$(gofmt -l $(sources '*.go'))
    [ -z "$unformatted" ] || fail "run gofmt -w $unformatted"

    if has_go_for clients/go clients/go; then check_go_module; fi

    # Vetting the outside suites would compile etcd's server and Kubernetes, so the scripts that run them do that.
    for folder in $(sources '*.go' ':!clients/go' ':!tests/etcd-robustness' ':!tests/kubernetes-storage' | folders); do
        vet "$folder"
    done
}

git rev-parse --git-dir >/dev/null || fail "the checks find their files through git: run them in a clone"
if can_check "the shell scripts" shellcheck; then check_shell; fi
if can_check "the Python scripts" ruff; then lint_python; fi
if can_check "the Python scripts" mypy; then check_python_types; fi
if can_check "the Go programs" gofmt; then check_go; fi
