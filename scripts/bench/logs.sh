# shellcheck shell=bash
# Compares the puts of the two Raft logs, `wal` and `sled`, and prints the medians of three alternating rounds.
# usage: scripts/bench/run.sh logs [TIME_FOR_EACH_RUN]

need_quorate

for log in wal sled sled wal wal sled; do
    start_cluster quorate "--flag=--log-store=$log"
    for clients in 1 64; do
        printf '%s\t' "$log" >>"$WORK/results"
        "$QUORATE_BIN" bench put --etcd "$ENDPOINTS" --clients "$clients" --value-size 256 --keys 10000 \
            --duration "${1:-5s}" --warmup 1s --server-pids "$PIDS" -o json >>"$WORK/results"
    done
    stop_cluster
done

python3 - "$WORK/results" <<'PYTHON'
import collections, json, statistics, sys

runs = collections.defaultdict(list)
for line in open(sys.argv[1]):
    log, report = line.split("\t")
    run = json.loads(report)
    runs[run["clients"], log].append(run)

print("clients\tlog\tputs/s\tCPU µs/put")
for (clients, log), rounds in sorted(runs.items()):
    rate, cpu = (statistics.median(run[field] for run in rounds) for field in ("ops_per_s", "server_cpu_us_per_op"))
    print(f"{clients}\t{log}\t{rate:.0f}\t{cpu:.0f}")
PYTHON
