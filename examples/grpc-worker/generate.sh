#!/bin/sh
# Generates the stubs in quorate/v1, and copies the service configs to where the worker embeds them. Needs Go and protoc.
set -eu
cd "$(dirname "$0")"
proto=../../proto

for tool in go protoc; do
    command -v $tool >/dev/null || { echo "error: $tool is missing: install it" >&2 && exit 1; }
done

# go.mod has the versions of both plugins.
plugins=$(mktemp -d)
trap 'rm -rf "$plugins"' EXIT
GOBIN=$plugins go install -trimpath tool

PATH=$plugins:$PATH protoc --proto_path=$proto --go_out=. --go-grpc_out=. $proto/quorate/v1/*.proto
cp $proto/service_config*.json cluster/
