#!/bin/sh
# Tests the Go module on real members. scripts/check/scripts.sh lints it.
#   scripts/test/go.sh ci [ARGS…]     runs all but the long tests, with the race detector; ARGS go to `go test`
#   scripts/test/go.sh long [ARGS…]   runs the long tests, and then the module through `quorate torture`; ARGS go to
#                                     each run of that
# A test is long if its name begins with the word TestLong.
# The members run QUORATE_BIN, or else the slow tests' build.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

case "${1:-}" in
    ci | long) tier=$1 && shift ;;
    *) fail "usage: $0 ci [ARGS…] | long [ARGS…]" ;;
esac
has_go_for clients/go "the $tier tests of the Go module" || exit 0

QUORATE_BIN=$(realpath "${QUORATE_BIN:-$(scripts/build.sh checked)}")
export QUORATE_BIN

long_tests='^TestLong[A-Z]'

if [ "$tier" = ci ]; then
    # The race detector needs its own build of every dependency, which is faster without optimizations. Most tests wait
    # rather than compute, so many run at once.
    exec go test -C clients/go -trimpath -race -gcflags 'all=-N -l -dwarf=false' -vet=off -count 1 -parallel 10 \
        -skip "$long_tests" "$@" ./...
fi

# With the flags of `go vet` and of the libraries' adapter, these two commands reuse their build of the dependencies.
go test -C clients/go -trimpath -vet=off -count 1 -run "$long_tests" ./...

work=target/torture/go
rm -rf $work
go build -C clients/go -trimpath -buildvcs=false -o "$PWD/$work/client" ./internal/torture

torture() { "$QUORATE_BIN" torture --client $work/client --duration 20s --rate 100 --holders 4 "$@"; }
torture --workload register,cas,set,lock --out $work/plain "$@"
torture --workload register,append,lock --nemesis kill,pause,partition --tls --auth --out $work/secure "$@"
