#!/usr/bin/env bash
# Partitions, pauses and kills three ZooKeeper servers. Further options go to `quorate torture`.
#   zookeeper.sh plain   tests plain reads
#   zookeeper.sh sync    calls `sync` before each read
# DURATION changes the length of the test, and ZOOKEEPER_CLASSPATH says where ZooKeeper is.
# shellcheck disable=SC2317 # the test calls the function that runs a server
# shellcheck source=examples/torture/stores/lib.sh
. "$(dirname "$0")/lib.sh"

server() {
    local id=0 address
    cd "$TORTURE_DIR" || exit
    echo "$TORTURE_ID" >myid

    # A server gives its leader up after 2.5 s, which is well within a partition.
    printf '%s\n' "dataDir=$TORTURE_DIR" clientPort=2181 admin.enableServer=false tickTime=500 initLimit=20 syncLimit=5 >zoo.cfg
    for address in $TORTURE_ADDRESSES; do echo "server.$((id += 1))=$address:2888:3888"; done >>zoo.cfg

    exec java -Xmx256m -XX:TieredStopAtLevel=1 -XX:-UsePerfData -cp "$ZOOKEEPER_CLASSPATH" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain ./zoo.cfg
}

case ${1:-} in plain | sync) ;; *) fail "usage: $0 plain | sync [OPTION…]" ;; esac
ZOOKEEPER_CLASSPATH=${ZOOKEEPER_CLASSPATH:-$(ls /usr/share/java/zookeeper.jar 2>/dev/null || true)}
{ [ -n "$ZOOKEEPER_CLASSPATH" ] && command -v java >/dev/null && find_python kazoo; } ||
    fail "install ZooKeeper and its Python client: apt install zookeeper python3-kazoo"
export ZOOKEEPER_CLASSPATH

serve server "zookeeper_client.py $1" --port 2181 --workload register --duration "${DURATION:-60s}" "${@:2}"
