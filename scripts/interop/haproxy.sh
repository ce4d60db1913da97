#!/usr/bin/env bash
# Runs three copies of a web service behind HAProxy, which finds their leader through `quorate elect --http`.
# Run it with `make haproxy`, or see `scripts/interop/haproxy.sh --help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
QUORATE_BIN=$(realpath -m "${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}")
export QUORATE_BIN
PATH=$PATH:/usr/sbin
BASE_PORT=9200
WAIT_SECONDS=60
declare -A PIDS=()

usage() {
    cat <<'USAGE'
usage: scripts/interop/haproxy.sh [options]

Starts three Quorate members, three copies of a web service, and HAProxy with deploy/haproxy/haproxy.cfg. Kills the
leader, pauses the next one, and makes the third one unhealthy. Checks that the traffic moves each time, and that two
copies never answer 200 at the same time. Then stops everything. Exits with 1 if a step fails.

  --base-port N   use ports between N+1 and N+103 (default 9200)

If HAProxy, curl or Python is missing, it is installed with apt-get (using sudo if needed).

environment: QUORATE_BIN   the program to run (default: release/quorate in CARGO_TARGET_DIR, or in target)
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

# Installs a program from the Debian package of the same name, unless it exists.
need() {
    ! command -v "$1" >/dev/null || return 0
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get --yes --quiet --no-install-recommends)
    [ "$EUID" -eq 0 ] || apt=(sudo "${apt[@]}")
    echo "Installing $1 with apt-get."
    { "${apt[@]}" update && "${apt[@]}" install "$1"; } >/dev/null || fail "install $1, and run this script again"
}

# These take the name of a copy: web1, web2 or web3.
service_port() { echo $((BASE_PORT + 10 + ${1#web})); }
elect_address() { echo "127.0.0.1:$((BASE_PORT + 20 + ${1#web}))"; }

get() { curl --silent --fail --noproxy '*' --max-time "$1" "http://$2"; }

# start NAME COMMAND…: runs a command in the background, with its output in NAME.log.
start() {
    "${@:2}" >>"$DIR/$1.log" 2>&1 &
    PIDS[$1]=$!
    disown
}

stop() {
    kill -KILL "${PIDS[$1]}" 2>/dev/null || true
    unset "PIDS[$1]"
}

cleanup() {
    local name
    trap '' INT TERM
    for name in "${!PIDS[@]}"; do stop "$name"; done
    "$ROOT/scripts/cluster.sh" stop --dir "$DIR/quorate" >/dev/null
    rm -rf "$DIR"
}

# start_copy COPY ELECTION: starts a web server whose page is the name of the copy, and its candidate.
start_copy() {
    local port
    port=$(service_port "$1")
    mkdir -p "$DIR/$1"
    echo "$1" >"$DIR/$1/index.html"
    start "$1" python3 -m http.server --bind 127.0.0.1 --directory "$DIR/$1" "$port"
    start "$1-elect" "$QUORATE_BIN" elect "$2" "$1" --ttl 5s --http "$(elect_address "$1")" \
        --health "curl -fsS --noproxy '*' 127.0.0.1:$port" --health-interval 500ms --health-timeout 2s
}

stop_copy() {
    stop "$1"
    stop "$1-elect"
}

# Asks the candidates in turn, forever. Prints the copy and its fencing token for each answer of 200.
record_answers() {
    local copy answer
    while sleep 0.02; do
        for copy in web1 web2 web3; do
            if answer=$(get 0.3 "$(elect_address "$copy")"); then echo "$copy ${answer//[!0-9]/}"; fi
        done
    done
}

# Prints the first answer of 200 that came from a copy after its successor's. If two copies answer 200 at the same
# time, the next round of record_answers finds one.
find_overlap() {
    awk '$2 < token || ($2 == token && $1 != copy) { print $1 " (token " $2 ") answered after " copy " (token " token ")"; exit }
         { copy = $1; token = $2 }' "$DIR/answers.log"
}

has_overlap() { [ -n "$(find_overlap)" ]; }

# wait_for WHAT COMMAND…: waits until the command succeeds. Fails after WAIT_SECONDS.
wait_for() {
    local deadline=$((SECONDS + WAIT_SECONDS))
    until "${@:2}"; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 8 "$DIR"/*-elect.log "$DIR/haproxy.log" >&2
            fail "waited $WAIT_SECONDS s for $1"
        fi
        sleep 0.1
    done
}

# Sets LEADER if ten requests in a row through HAProxy reach the copy that last answered 200, and it is not $1.
traffic_left() {
    local copy
    copy=$(tail -n 1 "$DIR/answers.log" | cut -d ' ' -f 1)
    [ -n "$copy" ] && [ "$copy" != "$1" ] || return 1
    for _ in {1..10}; do [ "$(get 1 "127.0.0.1:$((BASE_PORT + 10))")" = "$copy" ] || return 1; done
    LEADER=$copy
}

expect_new_leader() {
    wait_for "the traffic to reach a new leader" traffic_left "$LEADER"
    echo "  HAProxy sends all requests to $LEADER."
}

all_campaign() { [ "$("$QUORATE_BIN" lock inspect web | wc -l)" -eq 3 ]; }

start_all() {
    local copy port moves=()
    echo "Starting three Quorate members, three copies of a service, and $(haproxy -v | awk 'NR == 1 { print $1, $3 }')."
    "$ROOT/scripts/cluster.sh" start --dir "$DIR/quorate" --base-port "$BASE_PORT" >/dev/null
    for copy in web1 web2 web3; do start_copy "$copy" web; done
    # The mark keeps a port that was moved from being moved again.
    for port in 10 11 12 13 21 22 23; do moves+=(-e "s/\([: ]\)92$port/\1@$((BASE_PORT + port))/"); done
    sed "${moves[@]}" -e 's/@//g' "$ROOT/deploy/haproxy/haproxy.cfg" >"$DIR/haproxy.cfg"
    start haproxy haproxy -db -n 100 -f "$DIR/haproxy.cfg"
    start answers record_answers
    wait_for "three candidates" all_campaign
    expect_new_leader
}

kill_leader() {
    local old=$LEADER
    echo "Killing $old."
    stop_copy "$old"
    expect_new_leader
    start_copy "$old" web
    wait_for "$old to campaign again" all_campaign
}

pause_leader() {
    local old=$LEADER address status
    address=$(elect_address "$old")
    echo "Pausing $old."
    kill -STOP "${PIDS[$old]}" "${PIDS[$old-elect]}"
    expect_new_leader
    echo "Sending a request to the paused candidate, and resuming it."
    exec 3<>"/dev/tcp/${address/://}"
    printf 'OPTIONS / HTTP/1.0\r\n\r\n' >&3
    kill -CONT "${PIDS[$old]}" "${PIDS[$old-elect]}"
    read -r -t "$WAIT_SECONDS" _ status _ <&3 || fail "$old did not answer"
    exec 3<&-
    [ "$status" = 503 ] || fail "$old answered $status after it had lost the election"
    echo "  $old answers 503."
    wait_for "$old to campaign again" all_campaign
}

hang_service() {
    SICK=$LEADER
    echo "Pausing only the web server of $SICK, so that its health checks hang."
    kill -STOP "${PIDS[$SICK]}"
    expect_new_leader
}

check_answers() {
    ! has_overlap || fail "two copies answered 200 at the same time: $(find_overlap)"
    echo "Two copies never answered 200 at the same time, in $(wc -l <"$DIR/answers.log") answers of 200."
    echo "Testing that check: restarting $SICK in another election, so that two copies lead."
    stop_copy "$SICK"
    start_copy "$SICK" other
    wait_for "the check to notice two leaders" has_overlap
    echo "  It notices: $(find_overlap)."
}

while [ $# -gt 0 ]; do
    case $1 in
    --base-port)
        [[ ${2:-} =~ ^[1-9][0-9]*$ ]] || fail "--base-port needs a number"
        BASE_PORT=$2
        shift 2
        ;;
    -h | --help) usage; exit 0 ;;
    *) usage >&2; exit 2 ;;
    esac
done

[ -x "$QUORATE_BIN" ] || fail "$QUORATE_BIN does not exist: run \`make build\`, or set QUORATE_BIN"
for program in haproxy curl python3; do need "$program"; done

export QUORATE_ENDPOINTS=127.0.0.1:$((BASE_PORT + 1)),127.0.0.1:$((BASE_PORT + 2)),127.0.0.1:$((BASE_PORT + 3))
LEADER=
DIR=$(mktemp -d -t quorate-haproxy.XXXXXX)
trap cleanup EXIT
trap 'exit 130' INT TERM

start_all
kill_leader
pause_leader
hang_service
check_answers
echo "All steps succeeded. Stopping everything."
