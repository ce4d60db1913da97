#!/usr/bin/env bash
# Checks the dashboard and the alerts in deploy/ with a real Prometheus.
# Run it with `make prometheus`, or see `scripts/interop/prometheus.sh --help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
QUORATE_BIN=$(realpath -m "${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}")
BASE_PORT=9400
WAIT_SECONDS=120
# Replaces every range in the rules and the dashboard. Elections and stalls take longer to add up.
RANGE=15s
ELECTIONS_RANGE=2m
# Members 1 to 3 form a cluster. This one runs alone, once for each fault of a single member.
ALONE=4
declare -A PIDS=()
FIRED=()

usage() {
    cat <<'USAGE'
usage: scripts/interop/prometheus.sh [options]

Starts Prometheus and a cluster of three members. Checks that each query of deploy/grafana/quorate.json has data, and
that no alert of deploy/prometheus/alerts.yml fires. Then causes a fault for each alert, and waits for it to fire.
Prometheus gets a copy of the rules with shorter times. Exits with 1 if a step fails.

  --base-port N   use ports between N and N+34 (default 9400)

It needs prometheus, curl, jq, openssl and strace.

environment: QUORATE_BIN   the program to run (default: release/quorate in CARGO_TARGET_DIR, or in target)
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

client_address() { echo "127.0.0.1:$((BASE_PORT + 10 + $1))"; }
peer_address() { echo "127.0.0.1:$((BASE_PORT + 20 + $1))"; }
probes_address() { echo "127.0.0.1:$((BASE_PORT + 30 + $1))"; }

get() { curl --silent --fail --noproxy '*' --max-time 5 "$@"; }

# start NAME COMMAND…: runs a command in the background, with its output in NAME.log.
start() {
    "${@:2}" >>"$DIR/$1.log" 2>&1 &
    PIDS[$1]=$!
}

stop() {
    [ -n "${PIDS[$1]:-}" ] || return 0
    kill -KILL "${PIDS[$1]}" 2>/dev/null || true
    wait "${PIDS[$1]}" 2>/dev/null || true
    unset "PIDS[$1]"
}

cleanup() {
    local name
    trap '' INT TERM
    for name in "${!PIDS[@]}"; do stop "$name"; done
    rm -rf "$DIR"
}

# wait_for WHAT COMMAND…: waits until the command succeeds. Fails after WAIT_SECONDS.
wait_for() {
    local deadline=$((SECONDS + WAIT_SECONDS))
    until "${@:2}"; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 5 "$DIR"/*.log >&2
            fail "timed out: $1"
        fi
        sleep 0.5
    done
}

# at MEMBER ARGUMENT…: runs a client command against one member, and discards its output.
at() { "$QUORATE_BIN" --endpoints "$(client_address "$1")" "${@:2}" >/dev/null 2>&1; }

is_ready() { get "http://$(probes_address "$1")/readyz" >/dev/null; }

# Prints the results of a query, one per line. A quantile of no samples is NaN, and is left out.
query() {
    get --get --data-urlencode "query=$1" "http://127.0.0.1:$BASE_PORT/api/v1/query" |
        jq --compact-output '.data.result[] | select(.value[1] != "NaN")'
}

has_data() { [ -n "$(query "$1")" ]; }

start_prometheus() {
    sed -E -e 's/for: [0-9]+[smh]$/for: 2s/' -e "s/\[[0-9]+[mh]\]/[$RANGE]/" \
        -e "/leader_changes|lease_stalls/s/$RANGE/$ELECTIONS_RANGE/" "$ROOT/deploy/prometheus/alerts.yml" >"$DIR/alerts.yml"
    cat >"$DIR/prometheus.yml" <<CONFIG
global: { scrape_interval: 2s, evaluation_interval: 1s }
rule_files: [alerts.yml]
scrape_configs:
  - job_name: quorate
    static_configs: [{ targets: ["$(probes_address 1)", "$(probes_address 2)", "$(probes_address 3)"] }]
  - job_name: quorate-alone
    static_configs: [{ targets: ["$(probes_address $ALONE)"] }]
CONFIG
    start prometheus prometheus --config.file "$DIR/prometheus.yml" --storage.tsdb.path "$DIR/series" \
        --web.listen-address "127.0.0.1:$BASE_PORT"
    wait_for "Prometheus scrapes the cluster" has_data 'sum(quorate_ready{job="quorate"}) == 3'
}

# serve ID FLAG…: starts a member. The long timeouts keep a busy machine from causing elections.
serve() {
    start "member$1" "$QUORATE_BIN" serve --id "$1" --data-dir "$DIR/data$1" --listen-probes "$(probes_address "$1")" \
        --heartbeat 200ms --election-timeout-min 1s --election-timeout-max 1500ms "${@:2}"
}

member_flag() { echo "--member=$1=$(peer_address "$1"),$(client_address "$1")"; }

start_cluster() {
    local id
    for id in 1 2 3; do serve "$id" "$(member_flag 1)" "$(member_flag 2)" "$(member_flag 3)"; done
    for id in 1 2 3; do wait_for "member $id is ready" is_ready "$id"; done
}

# Starts the single member afresh, with these flags.
start_alone() {
    stop "member$ALONE"
    rm -rf "$DIR/data$ALONE"
    serve "$ALONE" "$(member_flag $ALONE)" "$@"
    wait_for "the single member is ready" is_ready "$ALONE"
}

is_leader() { get "http://$(probes_address "$1")/metrics" | grep '^quorate_is_leader 1' >/dev/null; }

# Sets LEADER and FOLLOWERS. It asks the members, because Prometheus may remember a former leader.
find_roles() {
    local id
    FOLLOWERS=()
    for id in 1 2 3; do
        if is_leader "$id"; then LEADER=$id; else FOLLOWERS+=("$id"); fi
    done
    [ "${#FOLLOWERS[@]}" -eq 2 ]
}

# Sends a write, a read, and a read that the client is to blame for.
use_cluster() {
    at 1 put greeting hello
    at 2 get greeting
    at 3 get greeting --revision 1000000 || true
}

has_data_under_use() {
    use_cluster
    has_data "$1"
}

check_dashboard() {
    local expression count=0
    while read -r expression; do
        expression=${expression//\$job/quorate}
        wait_for "data for $expression" has_data_under_use "${expression//\$__rate_interval/$RANGE}"
        count=$((count + 1))
    done < <(jq --raw-output '.panels[].targets[]?.expr' "$ROOT/deploy/grafana/quorate.json")
    [ "$count" -gt 0 ] || fail "the dashboard has no queries"
    echo "ok: all $count queries of the dashboard have data"
}

check_silence() {
    local alerts
    wait_for "the rules have seen a whole range" has_data_under_use 'min(quorate_uptime_seconds{job="quorate"}) > 25'
    alerts=$(query 'max_over_time(ALERTS{job="quorate", alertstate="firing"}[1h])')
    [ -z "$alerts" ] || fail "alerts have fired on a healthy cluster: $alerts"
    echo "ok: no alert fires on the healthy cluster"
}

is_firing() { has_data "ALERTS{alertname=\"$1\", job=\"$2\", alertstate=\"firing\"}"; }
is_silent() { ! is_firing "$@"; }

fires_after() {
    "${@:3}" || true
    is_firing "$1" "$2"
}

# expect ALERT JOB FAULT [REPEATED…]: checks that an alert is silent, runs the function FAULT, and then runs the command
# REPEATED until the alert fires.
expect() {
    wait_for "$1 is silent before its fault" is_silent "$1" "$2"
    "$3"
    wait_for "$1 fires" fires_after "$1" "$2" "${@:4}"
    FIRED+=("$1")
    echo "ok: $1 fires after $3"
}

# The faults of the single member.

reserve_more_than_the_disk_has() { start_alone --free-bytes-min 1000000GiB; }

fill_the_index() {
    start_alone --index-bytes-max 16KiB
    at "$ALONE" bench bulk --clients 1 --connections 1 --warmup 0s --duration 1s || true
}

use_up_the_leases() {
    start_alone --leases-max 5
    for _ in 1 2 3 4 5; do at "$ALONE" lease grant --ttl 10m || true; done
}

limit_writes_to_one() { start_alone --inflight-writes-max 1; }

replace_the_backup_directory_with_a_file() {
    start_alone --backup-to "$DIR/backups" --backup-every 1s
    until rm -rf "$DIR/backups" && touch "$DIR/backups" && [ -f "$DIR/backups" ]; do sleep 0.1; done
}

delay_each_sync() {
    start_alone
    start strace strace --follow-forks --output /dev/null --trace fdatasync --inject fdatasync:delay_enter=200ms \
        --attach "${PIDS[member$ALONE]}"
}

hang_the_disk() {
    QUORATE_TEST_DISK=$DIR/sync-delay start_alone
    echo 3600000 >"$DIR/sync-delay"
    at "$ALONE" put greeting hello --timeout 1s 2>/dev/null || true
}

# Starts the single member with a certificate that is valid for this many days.
start_with_certificate() {
    local tls=$DIR/tls$1
    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$tls.key"
    openssl req -new -key "$tls.key" -subj /CN=member |
        openssl x509 -req -signkey "$tls.key" -days "$1" -extfile <(echo subjectAltName=IP:127.0.0.1) -out "$tls.pem" 2>/dev/null
    start_alone --tls-cert "$tls.pem" --tls-key "$tls.key"
}

use_a_certificate_for_five_days() { start_with_certificate 5; }
use_an_expired_certificate() { start_with_certificate 0; }

use_a_ca_for_twenty_days() {
    local certs=$DIR/certs
    "$QUORATE_BIN" cert ca --dir "$certs" --days 20 >/dev/null
    "$QUORATE_BIN" cert member --dir "$certs" --days 19 127.0.0.1 >/dev/null
    start_alone --tls-cert "$certs/127.0.0.1.pem" --tls-key "$certs/127.0.0.1-key.pem" --tls-client-ca "$certs/ca.pem"
}

enable_authentication() {
    start_alone
    echo right >"$DIR/password"
    at "$ALONE" user add root --role root --new-password-file "$DIR/password"
    at "$ALONE" auth enable
}

log_in_wrongly() { QUORATE_PASSWORD=wrong at "$ALONE" --user root --timeout 1s get greeting; }
audit_to_a_full_disk() { start_alone --audit-log /dev/full --audit-writes; }

# The faults of the cluster.

let_a_follower_read_locally() {
    wait_for "the cluster has one leader" find_roles
    BORROWER=${FOLLOWERS[0]}
    stop "member$BORROWER"
    serve "$BORROWER" "$(member_flag 1)" "$(member_flag 2)" "$(member_flag 3)" --local-reads
    wait_for "member $BORROWER is ready" is_ready "$BORROWER"
}

write_while_it_is_frozen() {
    kill -STOP "${PIDS[member$BORROWER]}"
    at "$LEADER" put greeting hello || true
    kill -CONT "${PIDS[member$BORROWER]}"
}

freeze_the_leader() {
    wait_for "the cluster has one leader" find_roles
    kill -STOP "${PIDS[member$LEADER]}"
    sleep 4
    kill -CONT "${PIDS[member$LEADER]}"
    sleep 3
}

kill_a_follower() {
    wait_for "the cluster has one leader" find_roles
    stop "member${FOLLOWERS[0]}"
}

write_without_it() { at "$LEADER" bench pipeline --clients 256 --value-size 8 --warmup 0s --duration 5s; }
kill_the_other_follower() { stop "member${FOLLOWERS[1]}"; }
kill_the_last_member() { stop "member$LEADER"; }
write_without_a_quorum() { at "$LEADER" put greeting hello --timeout 1s || true; }

# Runs the cluster from the copies of its data directories, and writes this value.
run_copies_with() {
    local id
    for id in 1 2 3; do rm -rf "$DIR/data$id" && cp -a "$DIR/copy$id" "$DIR/data$id"; done
    start_cluster
    at 3 put balance "$1"
    at 3 get balance
}

shut_down() {
    local id
    for id in "$@"; do kill "${PIDS[member$id]}" && wait "${PIDS[member$id]}" && unset "PIDS[member$id]"; done
}

use_the_state_of_another_run() {
    local id
    rm -rf "$DIR"/data[123]
    start_cluster
    shut_down 3 2 1
    for id in 1 2 3; do mv "$DIR/data$id" "$DIR/copy$id"; done
    run_copies_with 999
    shut_down 3 2 1
    mv "$DIR/data3/state" "$DIR/other-state"
    run_copies_with 150
    # The log must be at least as long as in the other run.
    for _ in $(seq 10); do at 3 put greeting hello; done
    shut_down 3
    rm -rf "$DIR/data3/state" && mv "$DIR/other-state" "$DIR/data3/state"
    serve 3 "$(member_flag 1)" "$(member_flag 2)" "$(member_flag 3)"
}

recover_one_member_while_the_others_keep_their_data() {
    local id
    for id in 1 2 3; do stop "member$id"; done
    rm -rf "$DIR"/data[123]
    start_cluster
    shut_down 3 2 1
    "$QUORATE_BIN" recover --data-dir "$DIR/data1" --yes >/dev/null 2>&1
    serve 1 "$(member_flag 1)"
    wait_for "member 1 is ready" is_ready 1
    for id in 2 3; do serve "$id" "$(member_flag 1)" "$(member_flag 2)" "$(member_flag 3)"; done
}

check_alerts() {
    expect QuorateDiskFull quorate-alone reserve_more_than_the_disk_has
    expect QuorateIndexNearlyFull quorate-alone fill_the_index
    expect QuorateLimitNearlyReached quorate-alone use_up_the_leases
    expect QuorateOverloaded quorate-alone limit_writes_to_one \
        at "$ALONE" bench put --clients 8 --connections 1 --rate 300 --warmup 0s --duration 2s
    expect QuorateBackupFailed quorate-alone replace_the_backup_directory_with_a_file
    expect QuorateDiskSlow quorate-alone delay_each_sync at "$ALONE" put greeting hello
    stop strace
    expect QuorateMemberSick quorate-alone hang_the_disk
    rm "$DIR/sync-delay"
    expect QuorateCertificateExpiresSoon quorate-alone use_a_certificate_for_five_days
    expect QuorateCertificateExpired quorate-alone use_an_expired_certificate
    expect QuorateCaExpiresSoon quorate-alone use_a_ca_for_twenty_days
    expect QuorateLoginsFail quorate-alone enable_authentication log_in_wrongly
    expect QuorateAuditLinesLost quorate-alone audit_to_a_full_disk \
        at "$ALONE" bench put --clients 64 --connections 1 --value-size 8 --warmup 0s --duration 2s
    stop "member$ALONE"
    check_silence

    expect QuorateReadLeaseStalls quorate let_a_follower_read_locally write_while_it_is_frozen
    expect QuorateLeaderChangesOften quorate freeze_the_leader freeze_the_leader
    expect QuorateMemberDown quorate kill_a_follower
    expect QuorateFollowerLags quorate write_without_it write_without_it
    expect QuorateNoQuorum quorate kill_the_other_follower
    expect QuorateCallsFail quorate write_without_a_quorum write_without_a_quorum
    expect QuorateClusterDown quorate kill_the_last_member
    expect QuorateMemberDiverged quorate use_the_state_of_another_run
    expect QuorateConflict quorate recover_one_member_while_the_others_keep_their_data
}

check_that_all_fired() {
    local missing
    missing=$(sed -n 's/.*- alert: //p' "$DIR/alerts.yml" | grep -vxF -f <(printf '%s\n' "${FIRED[@]}") || true)
    [ -z "$missing" ] || fail "these alerts have no fault in this script: $missing"
    echo "ok: all ${#FIRED[@]} alerts have fired"
}

while [ $# -gt 0 ]; do
    case $1 in
    --base-port)
        [[ ${2:-} =~ ^[0-9]+$ ]] || fail "--base-port needs a number"
        BASE_PORT=$2
        shift 2
        ;;
    -h | --help) usage && exit ;;
    *) fail "unknown option $1: see --help" ;;
    esac
done
[ -x "$QUORATE_BIN" ] || fail "$QUORATE_BIN does not exist: run \`make build\`, or set QUORATE_BIN"
for program in prometheus curl jq openssl strace; do
    command -v "$program" >/dev/null || fail "install $program, and run this script again"
done

DIR=$(mktemp -d)
trap cleanup EXIT
start_cluster
start_prometheus
check_dashboard
check_alerts
check_that_all_fired
