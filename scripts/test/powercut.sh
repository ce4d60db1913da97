#!/usr/bin/env bash
# Simulates power cuts. Needs root, to mount file systems. Each round:
#   1. starts three nodes under a load of unique puts, each on its own ext4 file system in an image;
#   2. freezes all nodes and copies the images;
#   3. kills everything, and starts the nodes on the copies.
# An image contains what the file system has written to its device, but not its page cache, so
# everything that was not synced is lost. Afterwards every acknowledged write must be on every node,
# and the state hashes must be equal.
#
# With --commit 600 (a journal commit every ten minutes), files that are never synced are truncated or
# empty. With --commit 1 (every second), they have their full size, but may have holes where content
# was not written back yet. The default, random, picks one of the two intervals for each disk and
# round.
#
# With --lying ID, a preloaded library makes every sync of that node's Raft log report success
# without doing anything. After the cut that node must refuse to start, and the other two must have
# every acknowledged write.
#
# Not simulated: a disk that reorders writes without a flush between them.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}
LOAD=${QUORATE_LOAD_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/examples/load}
ROUNDS=20
LOG_STORE=wal
SECONDS_MAX=4
COMMIT=random
IMAGE_SIZE=512M
LYING=''
BASE_PORT=0
WORK='' CLUSTER='' LOAD_PID=''
IDS="1 2 3"
# The nodes that are expected to run.
UP=$IDS

usage() {
    cat <<'USAGE'
usage: scripts/test/powercut.sh [--rounds 20] [--log-store wal|sled] [--seconds 4] [--commit random|SECONDS] [--lying ID]

  --rounds N       number of power cuts
  --log-store S    implementation of the Raft log
  --seconds N      maximum time under load before a cut; the actual time is random
  --commit S       seconds between journal commits of the file systems; random: 1 or 600 for each disk
  --lying ID       the disk of node ID (1 to 3) acknowledges log syncs without performing them

environment:
  QUORATE_BIN       default: release/quorate in CARGO_TARGET_DIR, or in target
  QUORATE_LOAD_BIN  default: release/examples/load in CARGO_TARGET_DIR, or in target
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

pid_of() { cat "$CLUSTER/node-$1/pid" 2>/dev/null || true; }

kill_all() {
    local id pid
    if [ -n "$LOAD_PID" ]; then kill -KILL "$LOAD_PID" 2>/dev/null || true; fi
    LOAD_PID=''
    [ -n "$CLUSTER" ] || return 0
    for id in $IDS; do
        pid=$(pid_of "$id")
        [ -n "$pid" ] || continue
        kill -KILL "$pid" 2>/dev/null || true
        while kill -0 "$pid" 2>/dev/null; do sleep 0.02; done
        rm -f "$CLUSTER/node-$id/pid"
    done
}

unmount_all() {
    local id
    [ -n "$CLUSTER" ] || return 0
    for id in $IDS; do
        if mountpoint -q "$CLUSTER/node-$id/disk" 2>/dev/null; then umount "$CLUSTER/node-$id/disk"; fi
    done
}

# shellcheck disable=SC2317 # called by the trap
cleanup() {
    local code=$?
    trap - EXIT
    kill_all
    unmount_all || { sleep 1; unmount_all; } || true
    if [ "$code" -ne 0 ] && [ -n "$CLUSTER" ]; then
        mkdir -p "$ROOT/target/powercut"
        cp "$WORK"/*.txt "$ROOT/target/powercut/" 2>/dev/null || true
        for id in $IDS; do cp "$CLUSTER/node-$id/log" "$ROOT/target/powercut/node-$id.log" 2>/dev/null || true; done
        echo "the logs of the failed round are in target/powercut" >&2
    fi
    if [ -n "$WORK" ]; then rm -rf --one-file-system "$WORK"; fi
    exit "$code"
}

commit_interval() {
    if [ "$COMMIT" != random ]; then echo "$COMMIT"; elif [ $((RANDOM % 2)) -eq 0 ]; then echo 1; else echo 600; fi
}

mount_image() { mount -o "loop,commit=$(commit_interval)" "$WORK/$2-$1.img" "$CLUSTER/node-$1/disk"; }

prepare_disks() {
    local id
    for id in $IDS; do
        rm -f "$WORK/disk-$id.img"
        truncate -s "$IMAGE_SIZE" "$WORK/disk-$id.img"
        mkfs.ext4 -q -F -E lazy_itable_init=0,lazy_journal_init=0 "$WORK/disk-$id.img"
        mkdir -p "$CLUSTER/node-$id/disk"
        ln -sfn "$CLUSTER/node-$id/disk/data" "$CLUSTER/node-$id/data"
        mount_image "$id" disk
        mkdir "$CLUSTER/node-$id/disk/data"
        sync -f "$CLUSTER/node-$id/disk"
    done
}

occupied() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

choose_ports() {
    local offset free=no
    until [ $free = yes ]; do
        BASE_PORT=$((20000 + RANDOM % 9000)) free=yes
        for offset in 1 2 3 101 102 103; do
            if occupied $((BASE_PORT + offset)); then free=no; fi
        done
    done
}

endpoint() { echo "127.0.0.1:$((BASE_PORT + $1))"; }
endpoints() { echo "$(endpoint 1),$(endpoint 2),$(endpoint 3)"; }

# Creates a wrapper around the binary that makes one node skip the syncs of its Raft log.
make_liar() {
    cat >"$WORK/liar.c" <<'CODE'
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int is_log(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return strstr(path, "/data/log/") != NULL;
}

static int sync_unless_log(const char *name, int fd) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return is_log(fd) ? 0 : real(fd);
}

int fsync(int fd) { return sync_unless_log("fsync", fd); }
int fdatasync(int fd) { return sync_unless_log("fdatasync", fd); }
CODE
    cc -shared -fPIC -o "$WORK/liar.so" "$WORK/liar.c" -ldl
    cat >"$WORK/quorate" <<CODE
#!/bin/sh
case "\$*" in "serve --id $LYING "*) export LD_PRELOAD="$WORK/liar.so" ;; esac
exec "$BIN" "\$@"
CODE
    chmod +x "$WORK/quorate"
}

# Starts all nodes. The one with the lying disk must refuse to start.
start_without_liar() {
    local id
    for id in $IDS; do
        if [ "$id" != "$LYING" ]; then
            "$ROOT/scripts/cluster.sh" restart "$id" --direct --dir "$CLUSTER" >>"$WORK/start.txt" 2>&1 &
        fi
    done
    wait
    UP=${IDS/$LYING/}
    if "$ROOT/scripts/cluster.sh" restart "$LYING" --dir "$CLUSTER" >"$WORK/refused.txt" 2>&1; then
        fail "node $LYING started even though its log has lost acknowledged entries"
    fi
    grep -q -e 'has lost entries' -e 'it has lost its data' "$WORK/refused.txt" ||
        { cat "$WORK/refused.txt" >&2; fail "node $LYING did not say why it refused to start"; }
}

start_nodes() {
    "$ROOT/scripts/cluster.sh" start --direct --dir "$CLUSTER" --base-port "$BASE_PORT" --log-store "$LOG_STORE" \
        >"$WORK/start.txt" 2>&1 || { cat "$WORK/start.txt" >&2; return 1; }
}

# Freezes all nodes at once, so that no write is acknowledged after the images are copied.
cut_power() {
    local id
    # shellcheck disable=SC2046 # three pids
    kill -STOP $(pid_of 1) $(pid_of 2) $(pid_of 3)
    for id in $IDS; do cp --sparse=always "$WORK/disk-$id.img" "$WORK/copy-$id.img"; done
    kill_all
    unmount_all
    for id in $IDS; do mount_image "$id" copy; done
}

keys_on() {
    "$BIN" --endpoints "$(endpoint "$1")" --timeout 30s --consistency eventual -o json scan p/ --keys-only |
        grep -o '"key": *"p/[^"]*"' | sed 's/.*"\(p\/[^"]*\)"/\1/' | sort
}

hash_of() { "$BIN" --endpoints "$(endpoint "$1")" -o json hash | grep -o '"hash": *"[^"]*"' | head -n 1; }

equal_hashes() {
    local id hashes=''
    for id in $UP; do hashes+="$(hash_of "$id")"$'\n'; done
    [ "$(sort -u <<<"$hashes" | grep -c .)" = 1 ] && [ "$(grep -c . <<<"$hashes")" = "$(wc -w <<<"$UP")" ]
}

# Prints the largest number of acknowledged keys that a node lacks. Waits for nodes that are still
# catching up.
count_lost() {
    local id lost try worst=0
    for id in $UP; do
        for try in $(seq 1 100); do
            lost=$(keys_on "$id" | comm -13 - "$WORK/acknowledged.txt" | wc -l)
            if [ "$lost" -eq 0 ] || [ "$try" -eq 100 ]; then break; fi
            sleep 0.1
        done
        if [ "$lost" -gt "$worst" ]; then worst=$lost; fi
    done
    echo "$worst"
}

round() {
    local number=$1 acknowledged lost rebuilt=0 hashes=differ verdict=ok id try
    UP=$IDS
    CLUSTER=$WORK/cluster-$number
    mkdir -p "$CLUSTER"
    choose_ports
    prepare_disks
    start_nodes || fail "round $number: the cluster did not start"
    "$LOAD" "$(endpoints)" p/ >"$WORK/printed.txt" &
    LOAD_PID=$!
    # Keeps the shell from reporting that the load generator was killed.
    disown "$LOAD_PID"
    sleep "$((RANDOM % SECONDS_MAX)).$((RANDOM % 900 + 100))"
    cut_power
    # The last line may be incomplete.
    sed -n '/^p\/[0-9]*\/[0-9]\{8\}$/p' "$WORK/printed.txt" | sort >"$WORK/acknowledged.txt"
    acknowledged=$(wc -l <"$WORK/acknowledged.txt")
    [ "$acknowledged" -gt 0 ] || fail "no write was acknowledged in round $number"
    if [ -n "$LYING" ]; then
        start_without_liar
    else
        start_nodes || fail "round $number: the nodes did not start after the power cut"
    fi
    lost=$(count_lost)
    for try in $(seq 1 50); do
        if equal_hashes; then hashes=equal; break; fi
        sleep 0.1
    done
    for id in $UP; do if grep -qi rebuil "$CLUSTER/node-$id/log"; then rebuilt=$((rebuilt + 1)); fi; done
    if [ "$lost" -ne 0 ] || [ "$hashes" != equal ]; then verdict=FAILED; fi
    printf '%5s  %12s  %5s  %14s  %6s  %s\n' "$number" "$acknowledged" "$lost" "$rebuilt" "$hashes" "$verdict"
    [ "$verdict" = ok ] || fail "round $number: $lost acknowledged writes were lost; state hashes: $hashes (after $try attempts)"
    TOTAL=$((TOTAL + acknowledged))
    kill_all
    unmount_all
    rm -rf --one-file-system "$CLUSTER"
}

while [ $# -gt 0 ]; do
    case $1 in
    --rounds | --log-store | --seconds | --commit | --lying)
        [ $# -ge 2 ] || fail "$1 needs a value"
        case $1 in
        --rounds) ROUNDS=$2 ;;
        --log-store) LOG_STORE=$2 ;;
        --seconds) SECONDS_MAX=$2 ;;
        --commit) COMMIT=$2 ;;
        --lying) LYING=$2 ;;
        esac
        shift 2
        ;;
    -h | --help) usage; exit 0 ;;
    *) usage >&2; exit 2 ;;
    esac
done

[ "$(id -u)" -eq 0 ] || fail "mounting disk images requires root"
for tool in mkfs.ext4 losetup mount umount mountpoint; do
    command -v "$tool" >/dev/null 2>&1 || fail "$tool is missing: install e2fsprogs and util-linux"
done
for program in "$BIN" "$LOAD"; do [ -x "$program" ] || fail "$program does not exist: run \`make powercut\`"; done

export QUORATE_BIN=$BIN
# Small thresholds make snapshots and purges happen within a round. The free-space reserve is lowered
# to fit the small disks.
export QUORATE_SNAPSHOT_LOG_BYTES=262144 QUORATE_LOG_ENTRIES_KEPT=100 QUORATE_FREE_BYTES_MIN=16777216
WORK=$(mktemp -d)
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
if [ -n "$LYING" ]; then
    case $LYING in 1 | 2 | 3) ;; *) fail "--lying is $LYING: it must be a node id from 1 to 3" ;; esac
    make_liar
    export QUORATE_BIN=$WORK/quorate
fi
TOTAL=0
printf '%5s  %12s  %5s  %14s  %6s  %s\n' round acknowledged lost "states rebuilt" hashes verdict
for number in $(seq 1 "$ROUNDS"); do round "$number"; done
echo "$ROUNDS of $ROUNDS power cuts without a lost acknowledged write ($TOTAL writes, log store $LOG_STORE)"
