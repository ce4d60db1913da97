#!/usr/bin/env bash
# A guided tour on three real members: what each kind of read costs and answers in a partition, a fenced lock holder, and
# a killed leader. The exit code is 0 if every expectation held. Deletes everything it created.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
WORK=$(mktemp -d)
CLUSTER=$WORK/cluster
KEYS=30
ROUND_TRIP=40ms
CONTRAST_TIME=3s
BASE_PORT=0
HOLDER=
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

kill_holder() {
    if [ -n "$HOLDER" ]; then { kill -KILL "$HOLDER" && wait "$HOLDER"; } 2>/dev/null || true; fi
    HOLDER=
}

# shellcheck disable=SC2317 # called by the trap
cleanup() {
    local code=$?
    trap - EXIT
    kill_holder
    cluster stop >/dev/null 2>&1 || true
    rm -rf "$WORK"
    exit "$code"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

endpoint() { echo "127.0.0.1:$((BASE_PORT + $1))"; }
endpoints() { echo "$(endpoint 1),$(endpoint 2),$(endpoint 3)"; }
q() { "$BIN" --endpoints "$(endpoints)" "$@"; }
# Runs a command against one member only.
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

put() { q put "$@" >/dev/null 2>&1; }

start_cluster() {
    step "1. Start three members, each a process with its own data, $ROUND_TRIP apart (round trip)"
    choose_ports
    cluster start --base-port "$BASE_PORT" --round-trip "$ROUND_TRIP" >"$WORK/start.txt" 2>&1 || { cat "$WORK/start.txt" >&2; fail "the cluster did not start"; }
    good "ready at $(endpoint 1), $(endpoint 2), $(endpoint 3)"
}

leader() { q -o json get greeting 2>/dev/null | field leader_id; }

# Prints the table of `quorate contrast`, and checks that the three reads that promise current data returned it.
contrast() {
    say "\$ quorate contrast --duration $CONTRAST_TIME"
    q contrast --duration "$CONTRAST_TIME" >"$WORK/contrast" || fail "the reads could not be compared"
    quote <"$WORK/contrast"
    if shows '^(linearizable|leader lease|follower) .* [1-9][0-9]* of '; then fail "a current read was stale"; fi
}

shows() { grep -qE "$1" "$WORK/contrast"; }

compare_reads() {
    step "2. Compare the reads while a writer keeps changing a key"
    put greeting hello || fail "a healthy cluster refused a write"
    contrast
    shows '^linearizable .* 0 of [1-9]' || fail "no linearizable read succeeded"
    good "no linearizable, leader-lease or follower read was stale"
    say "The leader-lease and eventual reads are faster, because they wait for no other member."
    say "A lease read relies on clocks that run at nearly the same rate. See it go stale: make playground, \"A slow clock\"."
}

compare_in_partition() {
    local old
    old=$(leader) || fail "no member reports a leader"
    step "3. Cut the leader, member $old, off from the others, and compare the reads again"
    cluster isolate "$old" >/dev/null || fail "member $old could not be cut off"
    contrast
    shows "^linearizable at $old +refused" || fail "member $old did not refuse the linearizable reads"
    shows "^leader lease at $old +refused" || fail "member $old did not refuse the leader-lease reads"
    shows "^eventual at $old .* [1-9][0-9]* of " || fail "member $old returned no stale data"
    good "member $old refuses the reads that must be current, and serves eventual reads from its stale copy"

    put greeting goodbye || fail "the majority refused a write"
    q get greeting --route "$old" --consistency eventual --evidence >"$WORK/read" || fail "an eventual read was refused"
    good "the greeting is now goodbye, but member $old has the old one, and says how old its data may be"
    quote <"$WORK/read"

    cluster heal >/dev/null || fail "the partition could not be healed"
    within 20 "a write after the partition" put greeting hello
}

fence_holder() {
    local key token refusal
    step "4. Pause a lock's holder: its late write is fenced off"
    "$BIN" --endpoints "$(endpoints)" lock ledger --ttl 3s >"$WORK/holder" 2>/dev/null &
    HOLDER=$!
    within 10 "the lock" test -s "$WORK/holder"
    read -r key token <"$WORK/holder"
    put balance 100 --guard "$key:$token" || fail "the holder could not write"
    kill -STOP "$HOLDER"
    good "the holder of token $token wrote balance = 100, and was paused"

    # shellcheck disable=SC2016 # the command's shell expands these
    q lock ledger --wait 30s -- sh -c '"$@" put balance 150 --guard "$QUORATE_LOCK_KEY:$QUORATE_FENCING_TOKEN"' \
        sh "$BIN" --endpoints "$(endpoints)" >/dev/null 2>&1 || fail "the next holder could not write"
    good "its lock expired, and the next holder wrote balance = 150"

    if refusal=$(q put balance 110 --guard "$key:$token" 2>&1); then fail "a write with the old token was accepted"; fi
    [[ $refusal == *"lock lost"* && $(q get balance) == 150 ]] || fail "the write was not fenced off: $refusal"
    good "a write with token $token is rejected, and the balance stays 150"
    quote <<<"$refusal"
    kill_holder
}

# Sends puts until one is acknowledged. Each attempt has its own key, so a write with an unknown
# outcome is never repeated.
first_acknowledged_put() {
    local try deadline=$((SECONDS + 20))
    for try in $(seq 1 1000); do
        if put "after/$try" "$try" --timeout 2s; then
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
    step "5. Write $KEYS keys, then kill the leader"
    for i in $(seq 1 "$KEYS"); do
        put "demo/$i" "value $i" || fail "a healthy cluster refused write $i"
        echo "demo/$i" >>"$WORK/acknowledged"
    done
    FIRST=$(leader)
    [ -n "$FIRST" ] || fail "no member reports a leader"
    good "all $KEYS writes were acknowledged; member $FIRST is the leader"
    timed fail_over || fail "the leader could not be killed"
    good "member $FIRST was killed; the next write was acknowledged $TOOK later"
}

# Succeeds if the member's own state contains every acknowledged key.
has_all_keys() {
    local id=$1 prefix
    for prefix in demo/ after/; do
        q_at "$id" -o json get "$prefix" --prefix --keys-only --consistency eventual
    done >"$WORK/found.json" 2>/dev/null || return 1
    while read -r key; do grep -qF "\"$key\"" "$WORK/found.json" || return 1; done <"$WORK/acknowledged"
}

check_keys() {
    local id
    for id in "$@"; do within 10 "member $id to have every acknowledged key" has_all_keys "$id"; done
    good "every acknowledged key ($(grep -c . "$WORK/acknowledged")) is on member${2:+s} $*"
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
    step "6. Start the killed member again"
    cluster start >/dev/null || fail "member $FIRST did not start"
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
compare_reads
compare_in_partition
fence_holder
kill_leader
for survivor in 1 2 3; do if [ "$survivor" -ne "$FIRST" ]; then check_keys "$survivor"; fi; done
recover
cluster stop >/dev/null || fail "the cluster did not stop"

step "Every expectation held. Next:"
say "export PATH=$(printf %q "$(cd "$(dirname "$(command -v "$BIN")")" && pwd)"):\"\$PATH\""
say "quorate help        # lists the commands. The README's section \"See it\" uses them"
say "make playground     # lets you break a cluster in your browser"
