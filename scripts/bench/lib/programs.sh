# shellcheck shell=bash
# Builds and runs the programs that the benchmarks need.

RELEASE_DIR=${CARGO_TARGET_DIR:-target}/release
ETCD_RELEASE=3.7.5
PYTHON_PID=

# need VARIABLE PATH COMMAND…: unless the variable is set, builds PATH with the command, and sets the variable to PATH.
need() {
    if [ -n "${!1:-}" ]; then
        [ -x "${!1}" ] || fail "cannot run ${!1}: check $1"
    else
        [ -n "$WANTS_HELP" ] || "${@:3}" >&2
        export "$1=$2"
    fi
}

build_release() {
    scripts/deps.sh --build
    ${CARGO:-cargo} build --release --locked "$@"
}

need_quorate() { need QUORATE_BIN "$RELEASE_DIR/quorate" build_release --bin quorate; }

# Sets QUORATE_BIN, and YARDSTICKS to the folder of those programs. Built together, they share the compiled libraries.
need_quorate_and_yardsticks() {
    local given=${YARDSTICKS:-}
    need YARDSTICKS "$RELEASE_DIR" build_release -p quorate -p quorate-yardsticks --bins
    if [ -z "$given" ] && [ -z "${QUORATE_BIN:-}" ]; then export QUORATE_BIN=$RELEASE_DIR/quorate; else need_quorate; fi
}

# Fails unless this machine can run test hosts, and build Go programs for them.
need_hosts() {
    local tool
    PATH=$PATH:/usr/sbin
    for tool in go ip nft; do command -v $tool >/dev/null || fail "$tool is missing: install Go, iproute2 and nftables"; done
    unshare --net --mount --pid --fork true 2>/dev/null || unshare --map-root-user --net --mount --pid --fork true ||
        fail "cannot create the test hosts: run this as root, or allow user namespaces"
}

# build_with_etcd_client PROGRAM SOURCE: builds a Go file or folder in the module that has etcd's client and ours.
build_with_etcd_client() { go -C scripts/bench build -trimpath -buildvcs=false -o "$1" "$PWD/$2"; }

# Sets ETCD_BIN and ETCD_VERSION.
need_etcd() {
    if [ -z "${ETCD_BIN:-}" ]; then
        ETCD_BIN=target/bench/etcd-$ETCD_RELEASE/etcd
        [ -x "$ETCD_BIN" ] || build_from_etcd "$ETCD_BIN" server/v3/etcdmain 'etcdmain.Main(os.Args)'
    fi
    ETCD_VERSION=$("$ETCD_BIN" --version | sed -n 's/^etcd Version: //p') || fail "cannot run $ETCD_BIN: check ETCD_BIN"
    echo "comparing with etcd $ETCD_VERSION ($ETCD_BIN)" >&2
}

# Sets ETCDCTL_BIN.
need_etcdctl() {
    if [ -z "${ETCDCTL_BIN:-}" ]; then
        ETCDCTL_BIN=target/bench/etcdctl-$ETCD_RELEASE/etcdctl
        [ -x "$ETCDCTL_BIN" ] || build_from_etcd "$ETCDCTL_BIN" etcdctl/v3/ctlv3 'ctlv3.MustStart(); os.Exit(0)'
    fi
    "$ETCDCTL_BIN" version >/dev/null || fail "cannot run $ETCDCTL_BIN: check ETCDCTL_BIN"
}

# build_from_etcd FILE PACKAGE CODE: builds a program whose main function is CODE, which uses os and a package of etcd.
# `go install` refuses etcd's modules because of their replace directives.
build_from_etcd() (
    local name=${1##*/} folder=${1%/*} package=go.etcd.io/etcd/$2
    command -v go >/dev/null || fail "go is missing: install Go, or set ${name^^}_BIN"
    echo "building $name $ETCD_RELEASE in $folder; this takes a few minutes" >&2
    mkdir -p "$folder"
    cd "$folder" || exit
    echo "module $name" >go.mod
    cat >main.go <<GO
package main

import (
	"os"

	"$package"
)

func main() { $3 }
GO
    go get "$package@v$ETCD_RELEASE"
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -o "$name"
)

# run_python PYTHON ARG…: runs a Python program that starts its own clusters. Only SIGINT makes Python clean up, so the
# program gets its own process group, and stop_python sends it SIGINT whichever signal ends the runner.
run_python() {
    PYTHONPATH=scripts:scripts/bench/lib${PYTHONPATH:+:$PYTHONPATH} python3 -c 'import os, signal, sys
os.setpgrp()
signal.signal(signal.SIGINT, signal.SIG_DFL)
os.execvp(sys.argv[1], sys.argv[1:])' "$1" -B "${@:2}" &
    PYTHON_PID=$!
    wait "$PYTHON_PID"
    PYTHON_PID=
}

# compare OPTION…: runs the comparison in compare/table.py that has this benchmark's name.
# shellcheck disable=SC2153 # run.sh sets NAME
compare() {
    export WORK ETCD_BIN
    run_python python3 scripts/bench/compare/main.py "$NAME" "$@"
}

# Prints the help of a comparison and exits, if an option asks for it. That needs no programs.
answer_help() { if [ -n "$WANTS_HELP" ]; then compare --help; exit; fi; }

stop_python() {
    if [ -n "$PYTHON_PID" ] && kill -INT -- "-$PYTHON_PID" 2>/dev/null; then wait "$PYTHON_PID" || true; fi
}
