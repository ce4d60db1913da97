# shellcheck shell=bash
# Times the console's tab "Keys" on a running cluster with keys under bulk/. The benchmark `million` runs it too.
# usage: scripts/bench/run.sh console ENDPOINTS

[ $# -eq 1 ] || usage_error
need_quorate
exec {output}< <(exec "$QUORATE_BIN" console --endpoints "$1")
console=$!
CHILDREN+=("$console")
read -r url <&"$output"
keys=${url/\/\?//api/keys?}

# follow TITLE QUERY [PAGES]: requests pages up to the end, or up to this many, and prints their times.
follow() {
    local from='' pages=0 answer
    while [ $((pages++)) -lt "${3:-100000}" ]; do
        answer=$(curl -sS --fail --noproxy '*' --get "$keys&$2" --data-urlencode "from=$from" --write-out '\n%{time_total}')
        echo "${answer##*$'\n'}"
        [[ $answer =~ \"next\":\"([^\"]*)\" ]] || break
        from=${BASH_REMATCH[1]//\\\\/\\}
    done | sort -n | awk -v title="$1" '{ time[NR] = 1000 * $1; sum += $1 } END {
        printf "console, %s: %d requests in %.1f s, median %.0f ms, slowest %.0f ms\n", title, NR, sum, time[int((NR + 1) / 2)], time[NR] }'
}

follow "the top of the tree" ""
follow "20 pages of the folder" "prefix=bulk/" 20
follow "a search in keys that finds nothing" "search=absent"
follow "a search in values that finds nothing" "search=absent&in_values=true"
awk '/VmHWM/ { printf "console, peak memory: %.0f MiB\n", $2 / 1024 }' "/proc/$console/status"
