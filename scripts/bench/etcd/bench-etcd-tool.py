#!/usr/bin/env python3
"""Runs etcd's `benchmark` tool against the leader of a cluster, for `scripts/bench/run.sh etcd --benchmark`.

Prints one line of JSON, with the field names of `quorate bench -o json`.
"""
import argparse, base64, http.client, json, os, re, subprocess, sys
from pathlib import Path

# `benchmark range` reads the same key in every request.
RANGE_KEY = "benchmark"


def call_gateway(endpoint, path, request):
    connection = http.client.HTTPConnection(endpoint, timeout=10)
    connection.request("POST", path, json.dumps(request))
    response = connection.getresponse()
    if response.status != 200:
        sys.exit(f"error: {endpoint}{path}: {response.read().decode()}")
    return json.load(response)


def find_leader(endpoints):
    for endpoint in endpoints:
        status = call_gateway(endpoint, "/v3/maintenance/status", {})
        if status.get("leader") == status["header"]["member_id"]:
            return endpoint
    sys.exit("error: the cluster has no leader")


def put(endpoint, key, value):
    call_gateway(endpoint, "/v3/kv/put", {"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()})


def server_cpu_seconds(pids):
    """Returns the sum of utime and stime: see proc(5)."""
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def tool_cpu_seconds():
    times = os.times()
    return times.children_user + times.children_system


def rss_bytes(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def run_tool(args, leader, total):
    """Sends `total` requests, and returns the tool's report."""
    workload = {
        "put": ["put", f"--val-size={args.value_size}", f"--key-space-size={args.keys}"],
        "get": ["range", RANGE_KEY, "--consistency=l"],
        "serializable": ["range", RANGE_KEY, "--consistency=s"],
    }[args.workload]
    load = [f"--clients={args.clients}", f"--conns={min(args.connections, args.clients)}", f"--total={total}"]
    tool = subprocess.run([args.tool, *workload, *load, f"--endpoints={leader}", "--precise"], capture_output=True, text=True)
    if tool.returncode != 0:
        sys.exit(f"error: {args.tool} failed:\n{tool.stderr}")
    return tool.stdout


def parse(report):
    def number_after(label):
        found = re.search(rf"^\s*{label}\s+(\S+)", report, re.MULTILINE)
        if not found:
            sys.exit(f"error: the report lacks `{label}`:\n{report}")
        return float(found[1])

    errors = re.findall(r"\[(\d+)\]\t(.*)", report.partition("Error distribution:")[2])
    return {
        "ops_per_s": number_after("Requests/sec:"),
        "p50_ms": number_after("50% in") * 1000,
        "p99_ms": number_after("99% in") * 1000,
        "errors": {message: int(count) for count, message in errors},
    }


def measure(args, leader):
    server_before, tool_before = server_cpu_seconds(args.server_pids), tool_cpu_seconds()
    result = parse(run_tool(args, leader, args.total))
    succeeded = args.total - sum(result["errors"].values())
    return result | {
        "clients": args.clients,
        "server_cpu_us_per_op": (server_cpu_seconds(args.server_pids) - server_before) * 1e6 / succeeded,
        "client_cpu_us_per_op": (tool_cpu_seconds() - tool_before) * 1e6 / succeeded,
        "server_rss_bytes": [rss_bytes(pid) for pid in args.server_pids],
    }


def parse_args():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tool")
    parser.add_argument("workload", choices=["put", "get", "serializable"])
    for option in ("--endpoints", "--server-pids"):
        parser.add_argument(option, required=True, type=lambda text: text.split(","))
    for option in ("--clients", "--connections", "--value-size", "--keys", "--total"):
        parser.add_argument(option, required=True, type=int)
    return parser.parse_args()


def main():
    args = parse_args()
    leader = find_leader(args.endpoints)
    put(leader, RANGE_KEY.encode(), os.urandom(args.value_size))
    run_tool(args, leader, args.total // 10)  # The tool has no warm-up of its own.
    print(json.dumps(measure(args, leader)))


if __name__ == "__main__":
    main()
