#!/usr/bin/env bash
# Runs a benchmark, or lists them all.
#
# To add one, create NAME.sh in this folder. Its opening comment is its help, and the first line of the help appears in
# the list. This script sources the file in the root of the checkout, with the functions of lib/ and an empty directory
# $WORK. On exit, it stops whatever those functions have started, and deletes the directory.
# A comparison of stores, builds or clients is an entry in compare/table.py, and its NAME.sh only builds the programs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# shellcheck source=scripts/bench/lib/programs.sh
. scripts/bench/lib/programs.sh
# shellcheck source=scripts/bench/lib/clusters.sh
. scripts/bench/lib/clusters.sh

fail() {
    echo "error: $*" >&2
    exit 1
}

is_benchmark() { [[ $1 != run && $1 != */* && -f scripts/bench/$1.sh ]]; }
help_of() { sed -En '/^#/!q; /^# shellcheck/d; s/^# ?//p' "scripts/bench/$1.sh"; }

list_benchmarks() {
    local file name
    printf 'usage: scripts/bench/run.sh NAME [ARGS… | --help]\n\n'
    for file in scripts/bench/*.sh; do
        name=$(basename "$file" .sh)
        if is_benchmark "$name"; then printf '  %-10s %s\n' "$name" "$(help_of "$name" | sed -n 1p)"; fi
    done
    cat <<TEXT

environment (relative paths start at the root of the checkout):
  QUORATE_BIN  default: a release build of this checkout, which the benchmark makes first
  ETCD_BIN     default: etcd $ETCD_RELEASE, which the first run builds into target/bench; this needs Go
  ETCDCTL_BIN  default: etcdctl $ETCD_RELEASE, which is built in the same way
  BASE_PORT    member i uses the ports BASE_PORT+i and BASE_PORT+100+i (default: free ports, which soak,
               ZooKeeper and NATS always use)
TEXT
}

usage_error() {
    help_of "$NAME" >&2
    exit 2
}

cleanup() {
    trap '' INT TERM HUP
    stop_python
    stop_cluster
    rm -rf "$WORK"
}

NAME=${1:---help}
case $NAME in -h | --help) list_benchmarks; exit ;; esac
is_benchmark "$NAME" || { echo "error: there is no benchmark $NAME"; list_benchmarks; exit 2; } >&2
shift
WANTS_HELP=
if [[ " $* " =~ \ (-h|--help)\  ]]; then WANTS_HELP=1; fi
# A benchmark without a usage line passes --help on to its Python program.
if [[ -n $WANTS_HELP && $(help_of "$NAME") == *usage:* ]]; then help_of "$NAME"; exit; fi

command -v python3 >/dev/null || fail "python3 is missing: install Python 3"
# The temporary directory may be in memory, where a sync costs nothing.
mkdir -p target/bench
WORK=$(mktemp -d "$PWD/target/bench/run.XXXXXX")
trap cleanup EXIT
trap 'exit 130' INT TERM HUP
# shellcheck source=/dev/null
. "scripts/bench/$NAME.sh"
