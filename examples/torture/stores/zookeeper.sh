#!/usr/bin/env bash
# Starts three ZooKeeper servers on loopback, pauses each in turn, and stops them. Further options go to `quorate torture`.
#   zookeeper.sh plain   tests plain reads
#   zookeeper.sh sync    calls `sync` before each read
# DURATION changes the length of the test, and ZOOKEEPER_CLASSPATH says where ZooKeeper is.
# shellcheck source=examples/torture/stores/lib.sh
. "$(dirname "$0")/lib.sh"

classpath=${ZOOKEEPER_CLASSPATH:-/usr/share/java/zookeeper.jar}

# start ID
start() {
    mkdir "$WORK/$1"
    echo "$1" >"$WORK/$1/myid"
    cat >"$WORK/$1.cfg" <<EOF
dataDir=$WORK/$1
clientPortAddress=127.0.0.1
clientPort=${PORTS[$1 - 1]}
admin.enableServer=false
tickTime=2000
initLimit=10
syncLimit=5
server.1=127.0.0.1:${PORTS[3]}:${PORTS[6]}
server.2=127.0.0.1:${PORTS[4]}:${PORTS[7]}
server.3=127.0.0.1:${PORTS[5]}:${PORTS[8]}
EOF
    java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$classpath" org.apache.zookeeper.server.quorum.QuorumPeerMain \
        "$WORK/$1.cfg" >"$WORK/$1/log" 2>&1 &
    echo $! >"$WORK/$1.pid"
    disown
}

# serves PORT
serves() (exec 3<>"/dev/tcp/127.0.0.1/$1" && echo srvr >&3 && grep Mode: <&3)

case ${1:-} in plain | sync) ;; *) fail "usage: $0 plain | sync [OPTION…]" ;; esac
{ command -v java && [ -n "${ZOOKEEPER_CLASSPATH:-$(ls "$classpath")}" ] && find_python kazoo; } >/dev/null 2>&1 ||
    fail "install ZooKeeper and its Python client: apt install zookeeper python3-kazoo"
prepare 9

for id in 1 2 3; do start $id; done
faults=()
for id in 1 2 3; do
    await "server $id" serves "${PORTS[id - 1]}"
    pid=$(cat "$WORK/$id.pid")
    faults+=(--fault pause "kill -STOP $pid" "kill -CONT $pid")
done

# A short pause leaves a server in the cluster, but behind. At this rate, its client reads before it has caught up.
torture --endpoints "127.0.0.1:${PORTS[0]},127.0.0.1:${PORTS[1]},127.0.0.1:${PORTS[2]}" \
    --client "\"\$PYTHON\" \"\$HERE/zookeeper_client.py\" $1" --workload register \
    --duration "${DURATION:-30s}" --rate 5000 --fault-time 1s "${faults[@]}" "${@:2}"
