#!/usr/bin/env bash
# Imports a real etcd that is set up like that of Kubernetes, and shows how the time grows with the keys.
# Run it with `make import-etcd`, or see `scripts/interop/import-etcd.sh --help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
QUORATE_BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}
ETCD_BIN=${ETCD_BIN:-etcd}
BASE_PORT=${BASE_PORT:-9400}
FROM=127.0.0.1:$((BASE_PORT + 1))
TO=127.0.0.1:$((BASE_PORT + 2))
TXN_KEYS=5000
PIDS=()

if [[ ! "$*" =~ ^[0-9\ ]*$ ]]; then
    cat <<'USAGE'
usage: scripts/interop/import-etcd.sh [KEYS...]

For each number of keys (a multiple of 5000; default: 100000 and 400000), fills an etcd that requires client
certificates, and imports it while it is written and compacted every second. Prints the time of the copy, and how long
etcd spent on its reads. Exits with 1 if Quorate does not end up with all keys.

Variables: QUORATE_BIN, ETCD_BIN (default: etcd), BASE_PORT (default 9400; the next four ports are used).
USAGE
    exit 2
fi

DIR=$(mktemp -d)
stop() {
    kill "${PIDS[@]}" 2>/dev/null || true
    wait
    PIDS=()
}
trap 'stop; rm -rf "$DIR"' EXIT

fail() {
    echo "$1" >&2
    tail -n 5 "$DIR"/*.log "$DIR"/*/*.log >&2
    exit 1
}

# Makes a CA and two certificates, with RSA keys and the file names of kubeadm.
make_certificates() {
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd-ca -addext keyUsage=keyCertSign \
        -keyout "$DIR/ca.key" -out "$DIR/ca.crt"
    certificate server $'extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:127.0.0.1'
    certificate apiserver-etcd-client extendedKeyUsage=clientAuth
}

certificate() {
    openssl genrsa -traditional -out "$DIR/$1.key" 2048
    openssl req -new -key "$DIR/$1.key" -subj "/CN=$1" |
        openssl x509 -req -CA "$DIR/ca.crt" -CAkey "$DIR/ca.key" -extfile <(echo "$2") -out "$DIR/$1.crt"
}

# The import requires Quorate to ask for certificates, as etcd does.
QUORATE=("$QUORATE_BIN" --endpoints "$TO" --tls-ca "$DIR/ca.crt" --tls-cert "$DIR/apiserver-etcd-client.crt"
    --tls-key "$DIR/apiserver-etcd-client.key")

call_etcd() {
    curl -sSf --cacert "$DIR/ca.crt" --cert "$DIR/apiserver-etcd-client.crt" --key "$DIR/apiserver-etcd-client.key" \
        "https://$FROM/$1" "${@:2}"
}

start_stores() {
    "$ROOT/scripts/rig.py" etcd "$ETCD_BIN" "$DIR/etcd" --member "127.0.0.1:$((BASE_PORT + 3))" "$FROM" \
        --tls "$DIR"/{ca.crt,server.crt,server.key} --flag=--max-txn-ops="$TXN_KEYS" --flag=--metrics=extensive >/dev/null &
    PIDS+=($!)
    "$ROOT/scripts/rig.py" quorate "$QUORATE_BIN" "$DIR/quorate" --member "127.0.0.1:$((BASE_PORT + 4))" "$TO" \
        --tls "$DIR"/{ca.crt,server.crt,server.key} >/dev/null &
    PIDS+=($!)
    call_etcd health --retry 30 --retry-delay 1 --retry-all-errors >/dev/null 2>&1 || fail "etcd did not start"
}

# Writes $1 keys under /registry/pods/. The gateway takes base64, of which eight digits are a valid part.
fill() {
    local first
    for ((first = 0; first < $1; first += TXN_KEYS)); do
        seq -s, -f '{"request_put": {"key": "L3JlZ2lzdHJ5L3BvZHMv%08.0f", "value": "cG9k"}}' \
            "$first" $((first + TXN_KEYS - 1)) |
            { echo '{"success": [' && cat && echo ']}'; } | call_etcd v3/kv/txn --data-binary @- >/dev/null
    done
}

compact() {
    local revision
    revision=$(call_etcd v3/kv/put -d '{"key": "dGljaw=="}' | grep -o '"revision":"[0-9]*' | tr -dc 0-9)
    call_etcd v3/kv/compaction -d "{\"revision\": $revision}" >/dev/null
}

measure() {
    local import began=$SECONDS compactions=0 copied reading
    "${QUORATE[@]}" import --from-etcd "https://$FROM" --etcd-ca "$DIR/ca.crt" \
        --etcd-cert "$DIR/apiserver-etcd-client.crt" --etcd-key "$DIR/apiserver-etcd-client.key" 2>"$DIR/import.log" &
    import=$!
    PIDS+=($!)
    until sleep 1 && grep -q 'copied [0-9]* keys' "$DIR/import.log"; do
        kill -0 "$import" 2>/dev/null || fail "the import has failed"
        compact
        compactions=$((compactions + 1))
    done
    reading=$(call_etcd metrics | awk '/^grpc_server_handling_seconds_sum.*"Range"/ { printf "%.1f", $2 }')
    echo "$1 keys: $((SECONDS - began)) s with $compactions compactions; etcd spent $reading s on reads"
    copied=$("${QUORATE[@]}" get --prefix /registry/pods/ --count-only)
    [ "$copied" = "$1" ] || fail "Quorate has $copied keys"
}

make_certificates >"$DIR/openssl.log" 2>&1
[ $# -gt 0 ] || set -- 100000 400000
for keys in "$@"; do
    start_stores
    fill "$keys"
    measure "$keys"
    stop
done
