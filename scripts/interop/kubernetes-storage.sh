#!/usr/bin/env bash
# Runs the tests of Kubernetes' etcd storage in the module tests/kubernetes-storage, which makes them start Quorate.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

usage() {
    cat <<'USAGE'
usage: scripts/interop/kubernetes-storage.sh [OPTIONS OF GO TEST]

Runs the tests of k8s.io/apiserver/pkg/storage/etcd3, each on a new cluster. For example, `-v -run TestWatch` shows
the tests of watches.

environment:
  QUORATE_BIN  default: release/quorate in CARGO_TARGET_DIR, or in target
USAGE
}

case ${1:-} in -h | --help) usage; exit 0 ;; esac
command -v go >/dev/null || { echo "error: go is missing: install Go" >&2; exit 1; }

# The tests run in the directory of their package.
QUORATE_BIN=$(realpath "${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}")
export QUORATE_BIN CGO_ENABLED=0
go vet -C tests/kubernetes-storage -trimpath . go.etcd.io/etcd/server/v3/embed
exec go test -C tests/kubernetes-storage -trimpath -vet=off -count=1 -timeout=30m k8s.io/apiserver/pkg/storage/etcd3 "$@"
