#!/bin/sh
# Generates the stubs in internal/pb, or in the given directory. Needs Go and protoc.
set -eu
cd "$(dirname "$0")"
out=${1:-internal/pb}

for tool in go protoc; do
    command -v $tool >/dev/null || { echo "error: $tool is missing: install it" >&2 && exit 1; }
done

# go.mod has the versions of both plugins.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
GOBIN=$work go install -trimpath tool

package=$(go list -m)/internal/pb
options=module=$package
set --
for name in auth cluster common kv lease lock watch; do
    set -- "$@" "quorate/v1/$name.proto"
    options="$options,Mquorate/v1/$name.proto=$package;pb"
done

# A descriptor set has no comments, so editing a comment does not change the stubs.
protoc --proto_path=../../proto --descriptor_set_out="$work/descriptors" "$@"
PATH=$work:$PATH protoc --descriptor_set_in="$work/descriptors" --go_out="$options:$work" --go-grpc_out="$options:$work" "$@"

# Nor does another version of protoc.
rm -f "$out"/*.pb.go
for file in "$work"/*.pb.go; do
    grep -vE '^//[-[:space:]]+protoc +v' "$file" >"$out/${file##*/}"
done
