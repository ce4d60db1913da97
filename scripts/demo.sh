#!/usr/bin/env bash
# A guided tour: three real nodes, every consistency level with its evidence and its cost,
# a killed leader, a lost quorum, recovery. The exit code is 0 if every expectation held. Deletes
# everything it created.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
WORK=$(mktemp -d)
CLUSTER=$WORK/cluster
KEYS=30
ROUND_TRIP=40ms
BASE_PORT=0
LAST_REVISION=0
BOLD='' DIM='' GREEN='' RED='' PLAIN=''
if [ -t 1 ]; then BOLD=$'\e[1m' DIM=$'\e[2m' GREEN=$'\e[32m' RED=$'\e[31m' PLAIN=$'\e[0m'; fi

step() { printf '\n%s%s%s\n' "$BOLD" "$*" "$PLAIN"; }
good() { printf '%s  ok%s  %s\n' "$GREEN" "$PLAIN" "$*"; }
say() { printf '      %s\n' "$*"; }
quote() { sed "s/^/      ${DIM}|${PLAIN} /"; }

fail() {
    printf '\n%sThe demo failed:%s %s\n' "$RED" "$PLAIN" "$*" >&2
    for log in "$CLUSTER"/node-*/log; do
        [ -f "$log" ] || continue
        echo "last lines of ${log#"$WORK"/}:" >&2
        tail -n 5 "$log" >&2
    done
    exit 1
}

cluster() { QUORATE_CLUSTER_DIRECT=false "$BIN" cluster "$@" --dir "$CLUSTER"; }

# shellcheck disable=SC2317 # called by the trap
cleanup() {
    local code=$?
    trap - EXIT
    cluster stop >/dev/null 2>&1 || true
    rm -rf "$WORK"
    exit "$code"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

endpoint() { echo "127.0.0.1:$((BASE_PORT + $1))"; }
q() { "$BIN" --endpoints "$(endpoint 1),$(endpoint 2),$(endpoint 3)" "$@"; }
# Runs a command against one node only.
q_at() { local id=$1; shift; "$BIN" --endpoints "$(endpoint "$id")" "$@"; }
# Prints the first value of a field in JSON output.
field() { grep -o "\"$1\": *\"\{0,1\}[^,\"}]*" | head -n 1 | sed 's/^[^:]*: *"\{0,1\}//'; }

# Runs a command, and sets TOOK to its duration. Before version 5, `time` is bash's only clock with fractions of a second.
timed() {
    local code=0 TIMEFORMAT='%2R s'
    { time "$@" 2>&3 || code=$?; } 3>&2 2>"$WORK/took"
    TOOK=$(cat "$WORK/took")
    return $code
}

# within SECONDS WHAT COMMAND…: repeats a command until it succeeds. Fails with WHAT after the given
# time.
within() {
    local seconds=$1 what=$2 deadline=$((SECONDS + $1))
    shift 2
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out after $seconds s waiting for $what"
        sleep 0.02
    done
}

occupied() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

choose_ports() {
    local try offset free
    for try in $(seq 1 50); do
        BASE_PORT=$((20000 + RANDOM % 9000)) free=yes
        for offset in 1 2 3 101 102 103; do
            if occupied $((BASE_PORT + offset)); then free=no; fi
        done
        if [ $free = yes ]; then return; fi
    done
    fail "found no free ports in $try attempts"
}

put() {
    local answer revision
    answer=$(q --timeout 2s -o json put "$1" "$2" 2>&1) || return 1
    revision=$(field revision <<<"$answer")
    [ -n "$revision" ] || return 1
    LAST_REVISION=$revision
}

# read_at_level GUARANTEE LEVEL [OPTION…]: reads at the leader, and adds a row to the table of costs.
read_at_level() {
    local guarantee=$1 level=$2 answer waited
    shift 2
    printf '\n      %s$ quorate get greeting --route leader --consistency %s --evidence%s\n' "$DIM" "$level${*:+ $*}" "$PLAIN"
    answer=$(q get greeting --route leader --consistency "$level" "$@" --evidence 2>&1) ||
        fail "a healthy cluster refused a read with consistency $level: $answer"
    quote <<<"$answer"
    waited=$(sed -n 's/.*waited quorum \([0-9.]* [^ ]*\).*/\1/p' <<<"$answer")
    printf '%-16s %-18s %s\n' "$level" "${waited:-none}" "$guarantee" >>"$WORK/costs"
}

start_cluster() {
    step "1. Start three nodes, each a process with its own data, $ROUND_TRIP apart (round trip)"
    choose_ports
    cluster start --base-port "$BASE_PORT" --round-trip "$ROUND_TRIP" >"$WORK/start.txt" 2>&1 || { cat "$WORK/start.txt" >&2; fail "the cluster did not start"; }
    good "ready at $(endpoint 1), $(endpoint 2), $(endpoint 3)"
    q status 2>&1 | quote
}

every_level() {
    step "2. Read one key at every consistency level, with the evidence"
    put greeting hello || fail "a healthy cluster refused a write"
    good "put greeting = hello: revision $LAST_REVISION"
    printf '%-16s %-18s %s\n' level "time waited" guarantee >"$WORK/costs"
    read_at_level "sees every acknowledged write" linearizable
    read_at_level "the same, and is an entry in the log" log
    # The lease starts with the first round of heartbeats.
    within 5 "a lease read" q get greeting --consistency lease
    read_at_level "the same, if clocks run at nearly the same rate" lease
    read_at_level "like lease, but asks a quorum if it must" lease-or-index
    read_at_level "stale if the leader has been replaced" leader-local
    within 5 "a bounded read" q get greeting --route leader --consistency bounded --max-age 500ms
    read_at_level "at most 500 ms old" bounded --max-age 500ms
    read_at_level "includes revision $LAST_REVISION" session --min-revision "$LAST_REVISION"
    read_at_level "may be of any age" eventual
    echo
    good "what each level has cost"
    quote <"$WORK/costs"
}

leader() { q -o json get greeting --consistency linearizable 2>/dev/null | field leader_id; }

# Sends puts until one is acknowledged. Each attempt has its own key, so a write with an unknown
# outcome is never repeated.
first_acknowledged_put() {
    local try deadline=$((SECONDS + 20))
    for try in $(seq 1 1000); do
        if put "after/$try" "$try"; then
            echo "after/$try" >>"$WORK/acknowledged"
            return
        fi
        [ "$SECONDS" -lt "$deadline" ] || break
    done
    fail "no write was acknowledged within 20 s of the leader's death"
}

fail_over() { cluster kill "$FIRST" >/dev/null && first_acknowledged_put; }

kill_leader() {
    local i
    step "3. Write $KEYS keys, then kill the leader"
    for i in $(seq 1 "$KEYS"); do
        put "demo/$i" "value $i" || fail "a healthy cluster refused write $i"
        echo "demo/$i" >>"$WORK/acknowledged"
    done
    FIRST=$(leader)
    [ -n "$FIRST" ] || fail "no node reports a leader"
    good "all $KEYS writes were acknowledged; node $FIRST is the leader"
    timed fail_over || fail "the leader could not be killed"
    good "node $FIRST was killed; the next write was acknowledged $TOOK later"
}

# Succeeds if the node's own state contains every acknowledged key.
has_all_keys() {
    local id=$1 prefix
    for prefix in demo/ after/; do
        q_at "$id" -o json get "$prefix" --prefix --keys-only --consistency eventual
    done >"$WORK/found.json" 2>/dev/null || return 1
    while read -r key; do grep -qF "\"$key\"" "$WORK/found.json" || return 1; done <"$WORK/acknowledged"
}

check_keys() {
    local id
    for id in "$@"; do within 10 "node $id to have every acknowledged key" has_all_keys "$id"; done
    good "every acknowledged key ($(grep -c . "$WORK/acknowledged")) is on node${2:+s} $*"
}

# Runs a command that must be refused (exit code 3), and shows the reason.
refused() {
    local id=$1 code=0 text
    shift
    timed q_at "$id" --timeout 2s "$@" >"$WORK/refusal" 2>&1 || code=$?
    text=$(cat "$WORK/refusal")
    [ "$code" -eq 3 ] || fail "\`quorate $*\` without a quorum: exit code $code, expected a refusal (3): $text"
    good "quorate $*: refused after $TOOK"
    quote <<<"$text"
}

bounded_refuses() { ! q_at "$SURVIVOR" --timeout 2s get greeting --consistency bounded --max-age 300ms; }

lose_quorum() {
    local id second=
    step "4. Kill a second node: the last one answers only what it can prove"
    for id in 1 2 3; do if [ "$id" -ne "$FIRST" ]; then SURVIVOR=$second second=$id; fi; done
    cluster kill "$second" >/dev/null
    say "nodes $FIRST and $second are down, node $SURVIVOR is alone"
    refused "$SURVIVOR" get greeting --consistency linearizable
    refused "$SURVIVOR" get greeting --consistency lease
    refused "$SURVIVOR" put lost cause
    within 5 "bounded reads to be refused" bounded_refuses
    refused "$SURVIVOR" get greeting --consistency bounded --max-age 300ms
    q_at "$SURVIVOR" get greeting --consistency eventual --evidence >"$WORK/eventual.txt" 2>&1 ||
        fail "an eventual read was refused: $(cat "$WORK/eventual.txt")"
    good "quorate get greeting --consistency eventual: answered, with the maximum age of the answer"
    quote <"$WORK/eventual.txt"
}

equal_hashes() {
    local id hash first=
    for id in 1 2 3; do
        hash=$(q_at "$id" -o json hash 2>/dev/null | field hash)
        [ -n "$hash" ] || return 1
        [ "${first:=$hash}" = "$hash" ] || return 1
    done
    HASH=$first
}

recover() {
    local id
    step "5. Restart both nodes"
    for id in 1 2 3; do
        if [ "$id" -eq "$SURVIVOR" ]; then continue; fi
        # The nodes start at the same time, as after a power failure.
        cluster restart "$id" >"$WORK/restart-$id.txt" 2>&1 &
    done
    wait
    for id in 1 2 3; do within 30 "node $id to answer" q_at "$id" --timeout 1s get greeting; done
    good "all three nodes answer linearizable reads"
    check_keys 1 2 3
    within 10 "equal state hashes" equal_hashes
    equal_hashes
    good "equal state hashes: $HASH"
}

if [ -z "${QUORATE_BIN:-}" ]; then
    step "0. Build the program"
    QUORATE_BIN=$("$ROOT/scripts/build.sh" dev) || fail "the build failed"
fi
export QUORATE_BIN
BIN=$QUORATE_BIN
start_cluster
every_level
kill_leader
for survivor in 1 2 3; do if [ "$survivor" -ne "$FIRST" ]; then check_keys "$survivor"; fi; done
lose_quorum
recover
cluster stop >/dev/null || fail "the cluster did not stop"
step "Every expectation held. \`make cluster\` starts a local cluster; \`quorate help\` lists the commands."
step "Next, break a cluster yourself and watch each level in your browser: make playground"
