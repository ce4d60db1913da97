#!/usr/bin/env bash
# Cuts the power of one member or all under load, with `quorate torture --nemesis power-cut`, until enough cuts have
# landed. Needs root, to mount file systems.
#
# With --lying ID, a preloaded library makes every sync of that member's Raft log report success without doing
# anything. After a cut, that member must refuse to start, and the others must have every acknowledged write.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. scripts/lib.sh

BIN=${QUORATE_BIN:-${CARGO_TARGET_DIR:-target}/release/quorate}
OUT=$PWD/target/powercut
ROUNDS=20
SECONDS_PER_ROUND=4
LYING=''

usage() {
    cat <<'USAGE'
usage: scripts/test/powercut.sh [--rounds 20] [--log-store wal|sled] [--seconds 4] [--lying ID]

  --rounds N       least number of power cuts
  --log-store S    implementation of the Raft log
  --seconds N      time under load for each cut
  --lying ID       the disk of member ID (1 to 3) acknowledges log syncs without performing them

environment:
  QUORATE_BIN      default: release/quorate in CARGO_TARGET_DIR, or in target
USAGE
}

# torture SECONDS OPTION…: prints the summary as JSON.
torture() {
    rm -rf "$OUT/run"
    "$BIN" torture -o json --nemesis power-cut --workload set,register,txn --rate 2000 --out "$OUT/run" --duration "$1s" "${@:2}"
}

cut_power() {
    local cuts=0 rounds summary
    while [ "$cuts" -lt "$ROUNDS" ]; do
        # A run keeps its history in memory, so many rounds take several runs.
        rounds=$((ROUNDS - cuts > 20 ? 20 : ROUNDS - cuts))
        summary=$(torture $((5 + rounds * SECONDS_PER_ROUND))) || fail "the run did not pass: see $OUT/run"$'\n'"$summary"
        cuts=$((cuts + $(jq '.faults_by_kind["power-cut"][1]' <<<"$summary")))
    done
    rm -rf "$OUT"
    echo "$cuts power cuts without a lost acknowledged write"
}

cut_power_of_liar() {
    cc -shared -fPIC -o "$OUT/liar.so" scripts/test/lying-disk.c -ldl
    cat >"$OUT/quorate" <<CODE
#!/bin/sh
case "\$*" in *"/node-$LYING/data"*) export LD_PRELOAD="$OUT/liar.so" ;; esac
exec "$(realpath "$BIN")" "\$@"
CODE
    chmod +x "$OUT/quorate"

    if torture $((5 + SECONDS_PER_ROUND)) --program "$OUT/quorate" >/dev/null; then
        fail "member $LYING started although its log has lost acknowledged entries: see $OUT/run"
    fi
    grep -q -e 'has lost entries' -e 'it has lost its data' "$OUT/run/node-$LYING/log" ||
        fail "member $LYING did not say that it has lost data: see $OUT/run"

    "$BIN" check "$OUT/run/history.jsonl" >/dev/null || fail "the history of the other members does not pass: see $OUT/run"
    rm -rf "$OUT"
    echo "member $LYING refused to start, and the others have every acknowledged write"
}

while [ $# -gt 0 ]; do
    case $1 in
    --rounds | --log-store | --seconds | --lying)
        [ $# -ge 2 ] || fail "$1 needs a value"
        case $1 in
        --rounds) ROUNDS=$2 ;;
        --log-store) export QUORATE_LOG_STORE=$2 ;;
        --seconds) SECONDS_PER_ROUND=$2 ;;
        --lying) LYING=$2 ;;
        esac
        shift 2
        ;;
    -h | --help) usage; exit 0 ;;
    *) usage >&2; exit 2 ;;
    esac
done

[ -x "$BIN" ] || fail "$BIN does not exist: run \`make powercut\`"
has jq || fail "jq is missing: run \`make deps\`"
mkdir -p "$OUT"
case $LYING in
'') cut_power ;;
1 | 2 | 3) cut_power_of_liar ;;
*) fail "--lying is $LYING: it must be a member's id from 1 to 3" ;;
esac
