# shellcheck shell=bash
# Counts how often a leader in Go keeps its lock while two of five members are paused or cut off. Needs Go.
# usage: scripts/bench/run.sh go-faults pause|isolate [CLUSTERS [ROUNDS]]
#
# A fault lasts longer than the TTL of 10 s, so several clusters run at once. The default is 5 clusters with 4 faults
# each. Fails if the Go module loses a lock. etcd's client runs beside it, for comparison.

case ${1:-} in pause | isolate) ;; *) usage_error ;; esac
need_quorate
build_with_etcd_client "$WORK/faults" scripts/bench/go-faults/main.go

for cluster in $(seq "${2:-5}"); do
    "$QUORATE_BIN" cluster run --nodes 5 --dir "$WORK/$cluster" -- \
        "$WORK/faults" -fault "$1" -rounds "${3:-4}" >"$WORK/$cluster.rounds" &
    CHILDREN+=($!)
done
for child in "${CHILDREN[@]}"; do wait "$child" || fail "a cluster has failed"; done
CHILDREN=()

awk -v fault="$1" '{ module += $1 == "true"; etcd += $2 == "true" }
    END { printf "%s: the Go module kept its lock %d of %d times, and etcd\047s client %d times\n", fault, module, NR, etcd
          exit module < NR }' "$WORK"/*.rounds
