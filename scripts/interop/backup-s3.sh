#!/usr/bin/env bash
# Tests backups in S3 with a local server (moto): a multipart upload, the restore, and the
# periodic backups. Usage: make backup-s3, or QUORATE_BIN=… scripts/interop/backup-s3.sh with a binary
# built with `--features cloud`
set -euo pipefail
cd "$(dirname "$0")/../.."

bin=${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/debug/quorate}
port=${BASE_PORT:-22700}
tools=target/tools
dir=$(mktemp -d)
pids=()

cleanup() {
    [ ${#pids[@]} -eq 0 ] || kill "${pids[@]}" 2>/dev/null || true
    wait
    rm -rf "$dir"
}
trap cleanup EXIT

fail() {
    echo "error: $*" >&2
    exit 1
}

# Runs a command until it succeeds, for at most 30 seconds.
eventually() {
    local deadline=$((SECONDS + 30))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out after 30 s: $*"
        sleep 0.2
    done
}

[ -x "$tools/bin/moto_server" ] || {
    [ -x "$tools/bin/pip" ] || python3 -m venv "$tools"
    "$tools/bin/pip" install --quiet --disable-pip-version-check 'moto[server]'
}

export AWS_ENDPOINT=http://127.0.0.1:$port AWS_ALLOW_HTTP=true AWS_REGION=us-east-1
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test
"$tools/bin/moto_server" -H 127.0.0.1 -p "$port" >"$dir/s3.log" 2>&1 &
pids+=($!)
eventually curl -sf -X PUT "$AWS_ENDPOINT/backups"

export QUORATE_ENDPOINTS=127.0.0.1:$((port + 1))
serve() {
    "$bin" serve --id 1 --data-dir "$1" --member "1=127.0.0.1:$((port + 2)),$QUORATE_ENDPOINTS" "${@:2}" 2>>"$dir/log" &
    member=$!
    pids+=("$member")
    eventually "$bin" get ready --count-only
}

serve "$dir/old" --backup-to s3://backups/periodic --backup-every 4s --backup-keep 2
# Write enough data to exceed the 16 MiB part size of a multipart upload.
for key in $(seq 40); do
    head -c 500000 /dev/urandom | base64 -w 0 | "$bin" put "large/$key" -
done >/dev/null
"$bin" backup save s3://backups/manual.backup
"$bin" backup inspect s3://backups/manual.backup
hash=$("$bin" hash -o json | jq -r '.[0].hash')

made() { "$bin" status -o json | jq -e ".[0].backups.completed >= 3"; }
eventually made
kept=$(curl -sf "$AWS_ENDPOINT/backups?list-type=2&prefix=periodic/" | grep -o '<Key>[^<]*\.backup</Key>' | wc -l)
[ "$kept" -le 3 ] || fail "$kept periodic backups remain"
kill "$member"
wait "$member"

"$bin" restore s3://backups/manual.backup --id 1 --data-dir "$dir/new" \
    --member "1=127.0.0.1:$((port + 2)),$QUORATE_ENDPOINTS"
serve "$dir/new"
restored=$("$bin" hash -o json | jq -r '.[0].hash')
[ "$restored" = "$hash" ] || fail "the restored state has the hash $restored, not $hash"
echo "backups in S3 work: saved in several parts, restored with the same hash, and made periodically"
