# shellcheck shell=bash
# Compares both builds of Quorate with etcd, ZooKeeper and NATS. Needs Go, Java and Maven.

NATS_RELEASE=2.15.4
ZOOKEEPER_RELEASE=3.10.0
NATS_DIR=$PWD/target/bench/nats-$NATS_RELEASE
ZOOKEEPER_DIR=$PWD/target/bench/zookeeper-$ZOOKEEPER_RELEASE

answer_help
for tool in go java mvn; do command -v $tool >/dev/null || fail "$tool is missing: install Go, Java and Maven"; done
need_quorate
need PACKAGED_BIN "${CARGO_TARGET_DIR:-target}/optimized/quorate" make optimized
need_etcd

if [ ! -x "$NATS_DIR/nats-server" ]; then
    echo "building NATS $NATS_RELEASE in $NATS_DIR" >&2
    GOBIN=$NATS_DIR CGO_ENABLED=0 go install -trimpath "github.com/nats-io/nats-server/v2@v$NATS_RELEASE"
fi

if [ ! -d "$ZOOKEEPER_DIR" ]; then
    echo "downloading ZooKeeper $ZOOKEEPER_RELEASE to $ZOOKEEPER_DIR" >&2
    mvn --quiet --batch-mode --file scripts/bench/compare/pom.xml dependency:copy-dependencies \
        -Dzookeeper.version=$ZOOKEEPER_RELEASE -DoutputDirectory="$WORK/jars" >&2
    mv "$WORK/jars" "$ZOOKEEPER_DIR"
fi

build_with_etcd_client "$WORK/load" scripts/bench/load
export NATS_DIR ZOOKEEPER_DIR
compare "$@"
