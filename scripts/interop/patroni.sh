#!/usr/bin/env bash
# Runs two PostgreSQL servers under Patroni, which keeps its state in Quorate, and shows a failover.
# Run it with `make patroni`, or see `scripts/interop/patroni.sh --help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
QUORATE_BIN=$(realpath -m "${QUORATE_BIN:-${CARGO_TARGET_DIR:-$ROOT/target}/release/quorate}")
export QUORATE_BIN
VENV=$ROOT/target/patroni
BASE_PORT=9000
KEEP=
AUTH=
WAIT_SECONDS=120
PATRONI_PIDS=()

# The prefix of commands that run as the owner of the databases. PostgreSQL refuses to run as root.
AS_OWNER=()
if [ "$EUID" -eq 0 ]; then AS_OWNER=(setpriv --reuid postgres --regid postgres --init-groups --reset-env); fi

usage() {
    cat <<'USAGE'
usage: scripts/interop/patroni.sh [options]

Starts three Quorate members and two PostgreSQL servers under Patroni. Writes a row, kills the primary, and checks that
the replica is promoted and has the row. Then stops everything and deletes the data. Exits with 1 if a step fails.

  --keep          after the failover, restart the old primary as a replica, and run until Ctrl-C
  --auth          enable authentication: Patroni logs in with a password, and may use only its own keys
  --base-port N   use ports between N+1 and N+103 (default 9000)

If PostgreSQL is missing, it is installed with apt-get (using sudo if needed). Patroni is installed
with apt-get for root, and from PyPI into target/patroni for other users.

environment: QUORATE_BIN   the program to run (default: release/quorate in CARGO_TARGET_DIR, or in target)
USAGE
}

fail() {
    echo "error: $*" >&2
    exit 1
}

install_debian() {
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get --yes --quiet --no-install-recommends)
    [ "$EUID" -eq 0 ] || apt=(sudo "${apt[@]}")
    echo "Installing $* with apt-get."
    { "${apt[@]}" update && "${apt[@]}" install "$@"; } >/dev/null || fail "install $*, and run this script again"
}

# Prints the path of initdb, or nothing. Debian does not put it in PATH.
find_initdb() {
    command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' | sort -V | tail -n 1 || true
}

# Sets PG_BIN to the directory that contains PostgreSQL's binaries.
need_postgres() {
    [ -n "$(find_initdb)" ] || install_debian postgresql
    PG_BIN=$(dirname "$(realpath "$(find_initdb)")")
}

# Sets PATRONI. Root uses the system's package, because the postgres user may be unable to read
# target/ or root's Python.
need_patroni() {
    PATRONI=patroni
    if "${AS_OWNER[@]}" "$PATRONI" --version >/dev/null 2>&1; then return 0; fi
    if [ "$EUID" -eq 0 ]; then
        install_debian patroni python3-etcd
        return 0
    fi
    PATRONI=$VENV/bin/patroni
    [ ! -x "$PATRONI" ] || return 0
    python3 -c 'import ensurepip' 2>/dev/null || install_debian python3-venv
    echo "Installing Patroni into $VENV."
    python3 -m venv "$VENV"
    "$VENV/bin/pip" install --quiet --disable-pip-version-check 'patroni[etcd3]>=4,<5' psycopg2-binary
}

postgres_port() { echo $((BASE_PORT + 10 + $1)); }
patroni_port() { echo $((BASE_PORT + 20 + $1)); }

# Prints the settings for --auth. Without use_proxies, older versions of Patroni ask for the members before they log in.
login() { [ -z "$AUTH" ] || printf '  username: patroni\n  password: "%s"\n  use_proxies: true\n' "$PASSWORD"; }

# Prints Patroni's configuration for server 1 or 2. Only the `etcd3` section refers to Quorate.
configuration() {
    cat <<YAML
scope: example
name: pg$1
etcd3:
  hosts: $ENDPOINTS
$(login)
restapi:
  listen: 127.0.0.1:$(patroni_port "$1")
  connect_address: 127.0.0.1:$(patroni_port "$1")
  authentication: {username: patroni, password: "$PASSWORD"}
bootstrap:
  dcs:
    ttl: 20 # the shortest lease that Patroni accepts, in seconds
    loop_wait: 2
    retry_timeout: 8
postgresql:
  listen: 127.0.0.1:$(postgres_port "$1")
  connect_address: 127.0.0.1:$(postgres_port "$1")
  bin_dir: $PG_BIN
  data_dir: $DIR/postgres/pg$1
  pgpass: $DIR/postgres/pg$1.pgpass
  use_pg_rewind: true
  basebackup: {checkpoint: fast}
  parameters: {unix_socket_directories: $DIR/postgres}
  authentication:
    superuser: {username: postgres, password: "$PASSWORD"}
    replication: {username: replicator, password: "$PASSWORD"}
  pg_hba:
    - host all,replication all 127.0.0.1/32 md5
YAML
}

start_server() {
    configuration "$1" | "${AS_OWNER[@]}" tee "$DIR/postgres/pg$1.yml" >/dev/null
    # In its own process group, Patroni can be killed together with initdb or pg_basebackup.
    setsid "${AS_OWNER[@]}" "$PATRONI" "$DIR/postgres/pg$1.yml" >>"$DIR/pg$1.log" 2>&1 &
    PATRONI_PIDS[$1]=$!
    disown
}

# Kills Patroni, so that it cannot hand over leadership, and aborts PostgreSQL without a checkpoint.
kill_server() {
    kill -KILL -- "-${PATRONI_PIDS[$1]}" 2>/dev/null || true
    unset "PATRONI_PIDS[$1]"
    "${AS_OWNER[@]}" "$PG_BIN/pg_ctl" stop --pgdata "$DIR/postgres/pg$1" --mode immediate >/dev/null 2>&1 || true
}

cleanup() {
    local server
    trap '' INT TERM
    for server in "${!PATRONI_PIDS[@]}"; do kill_server "$server"; done
    "$ROOT/scripts/cluster.sh" stop --dir "$DIR/quorate" >/dev/null
    rm -rf "$DIR"
}

database_url() { echo "postgresql://postgres@127.0.0.1:$(postgres_port "$1")/postgres"; }
sql() { PGPASSWORD=$PASSWORD PGCONNECT_TIMEOUT=5 "$PG_BIN/psql" -XAtq -c "$2" "$(database_url "$1")"; }
role() { sql "$1" "SELECT CASE WHEN pg_is_in_recovery() THEN 'replica' ELSE 'primary' END"; }
rows() { sql "$1" "SELECT string_agg(word, ' ' ORDER BY word) FROM greetings"; }
quorate() { "$QUORATE_BIN" --endpoints "$ENDPOINTS" "$@"; }
leader_key() { quorate get /service/example/leader; }

# expect LABEL VALUE COMMAND…: waits until the command prints the value. Fails after WAIT_SECONDS.
expect() {
    local label=$1 wanted=$2 found deadline=$((SECONDS + WAIT_SECONDS))
    shift 2
    until found=$("$@" 2>&1) && [ "$found" = "$wanted" ]; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 15 "$DIR"/pg*.log >&2
            fail "$label: expected \"$wanted\" within $WAIT_SECONDS s, found \"$found\""
        fi
        sleep 0.5
    done
    echo "  $label: $found"
}

# Adds the users root and patroni. From then on, this script's own commands log in as patroni.
enable_auth() {
    echo "Enabling authentication."
    {
        quorate role add patroni
        quorate role grant patroni readwrite /service/example/ --prefix
        QUORATE_NEW_PASSWORD=$PASSWORD quorate user add patroni --role patroni
        QUORATE_NEW_PASSWORD=$PASSWORD quorate user add root
        quorate auth enable
    } >/dev/null
    export QUORATE_USER=patroni QUORATE_PASSWORD=$PASSWORD
    expect "status" "authentication is enabled; you are patroni" quorate auth status
}

start_all() {
    echo "Starting three Quorate members at $ENDPOINTS."
    "$ROOT/scripts/cluster.sh" start --dir "$DIR/quorate" --base-port "$BASE_PORT" >/dev/null
    if [ -n "$AUTH" ]; then enable_auth; fi
    echo "Starting two PostgreSQL servers under $("${AS_OWNER[@]}" "$PATRONI" --version)."
    start_server 1
    expect "leader key in Quorate" pg1 leader_key
    expect "role of pg1" primary role 1
    start_server 2
    expect "role of pg2" replica role 2
}

show_failover() {
    echo "Writing a row to pg1."
    sql 1 "CREATE TABLE greetings AS SELECT 'hello' AS word" || fail "pg1 refused the write"
    # Replication is asynchronous: a row that has not reached the replica would be lost.
    expect "rows on pg2" hello rows 2
    echo "Killing pg1. Its lease in Quorate expires within 20 s."
    kill_server 1
    expect "leader key in Quorate" pg2 leader_key
    expect "role of pg2" primary role 2
    expect "rows on pg2" hello rows 2
    echo "Writing a row to pg2."
    sql 2 "INSERT INTO greetings VALUES ('world')" || fail "pg2 refused the write"
    expect "rows on pg2" "hello world" rows 2
}

keep_running() {
    echo "Restarting pg1."
    start_server 1
    expect "rows on pg1" "hello world" rows 1
    expect "role of pg1" replica role 1
    cat <<TEXT
Logs are in $DIR. Ctrl-C stops everything and deletes the data. Try these commands:

  PGPASSWORD=$PASSWORD $PG_BIN/psql $(database_url 2)
  $(printf %q "${PATRONI}ctl") -c $DIR/postgres/pg1.yml list
  ${AUTH:+QUORATE_USER=patroni QUORATE_PASSWORD=$PASSWORD }$(printf %q "$QUORATE_BIN") --endpoints $ENDPOINTS get /service/example/leader
TEXT
    trap 'exit 0' INT
    while true; do sleep 1; done
}

while [ $# -gt 0 ]; do
    case $1 in
    --auth) AUTH=yes; shift ;;
    --keep) KEEP=yes; shift ;;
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
need_postgres
need_patroni

ENDPOINTS=127.0.0.1:$((BASE_PORT + 1)),127.0.0.1:$((BASE_PORT + 2)),127.0.0.1:$((BASE_PORT + 3))
PASSWORD=$(od -An -N12 -tx1 /dev/urandom | tr -d ' ')
DIR=$(mktemp -d -t quorate-patroni.XXXXXX)
trap cleanup EXIT
trap 'exit 130' INT TERM
cd "$DIR"
mkdir -m 700 postgres
if [ "$EUID" -eq 0 ]; then
    chmod 755 .
    chown postgres postgres
fi

start_all
show_failover
if [ -n "$KEEP" ]; then keep_running; fi
echo "The failover succeeded. Stopping everything."
