#!/bin/sh
# Generates the stubs, builds the worker, and runs it with these arguments. It uses the cluster at QUORATE_ENDPOINTS, or
# else a temporary one.
set -eu
example=$(cd "$(dirname "$0")" && pwd)

"$example/generate.sh"
go build -C "$example" -trimpath -buildvcs=false -o worker .

if [ -n "${QUORATE_ENDPOINTS:-}" ]; then
    exec "$example/worker" "$@"
fi
exec "$example/../../scripts/cluster.sh" run -- "$example/worker" "$@"
