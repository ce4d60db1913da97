# shellcheck shell=bash
# Lists and deletes a large directory on Quorate and etcd, through the etcd API. Needs root.
# Then checks that a member in a cgroup of 512 MiB refuses a request beyond a limit, and serves those within it.
# usage: [LARGE_BIN=CLIENT] scripts/bench/run.sh large [KEYS…]

CGROUP_BYTES=$((512 << 20))
[ $# -gt 0 ] || set -- 100000 1000000

need_quorate
need LARGE_BIN "$RELEASE_DIR/examples/large" build_release --example large
need_etcd

row() { printf '%-16s %9s  %-7s %8s %9s %11s %9s %10s\n' "$@"; }

# Prints the highest value of a field in /proc/PID/status among the members, in MiB.
memory() {
    local pid
    for pid in ${PIDS//,/ }; do cat "/proc/$pid/status"; done |
        awk -v field="$1:" '$1 == field && $2 > most { most = $2 } END { printf "%.0f", most / 1024 }'
}

# measure STORE KEYS STEP…: loads the keys into the running cluster, and prints a row for each step.
measure() {
    local store=$1 keys=$2 step pid before measured took pause terms
    shift 2
    "$LARGE_BIN" "${ENDPOINTS%%,*}" "$keys" load
    for step in "$@"; do
        # Resets the peak of the resident memory.
        for pid in ${PIDS//,/ }; do echo 5 >"/proc/$pid/clear_refs"; done
        before=$(memory VmRSS)
        measured=$("$LARGE_BIN" "${ENDPOINTS%%,*}" "$keys" "$step") || fail "$step failed on $store"
        read -r took pause terms <<<"$measured"
        row "$store" "$keys" "$step" "$took" "$pause" "$before" "$(memory VmHWM)" "$terms"
    done
}

# Creates a memory cgroup below the one of this script, and sets CGROUP. Fails without the rights for that.
create_cgroup() {
    local own limit=memory.limit_in_bytes
    own=/sys/fs/cgroup/memory$(sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup)
    if [ ! -d "$own" ]; then own=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup) limit=memory.max; fi
    mkdir "$own/quorate-large-$$" || return 1
    CGROUP=$own/quorate-large-$$
    trap 'cleanup; rmdir "$CGROUP"' EXIT
    echo "$CGROUP_BYTES" >"$CGROUP/$limit"
}

row store keys request ms "pause ms" "before MiB" "peak MiB" "new terms"
for keys in "$@"; do
    for store in etcd quorate; do
        start_cluster "$store"
        measure "$store" "$keys" list delete
        stop_cluster
    done
done

create_cgroup 2>/dev/null || fail "cannot create a memory cgroup: run as root, in a cgroup that may have children"
start_cluster quorate --size 1 --cgroup "$CGROUP"
measure "quorate, 512 MiB" "$keys" refuse list delete
