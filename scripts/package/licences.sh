#!/usr/bin/env bash
# Prints the licences of the libraries that the program can contain, with any of its features.
# Fails if it finds no text for one of them. An argument such as --package=quorate-python adds a crate.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# One line for each crate: NAME vVERSION|LICENCE|REPOSITORY. Our own crates have a path, and an empty line separates
# the trees of two packages.
CRATES=$(cargo tree --locked --package quorate "$@" --features cloud,otlp --edges normal,no-proc-macro --prefix none \
    --color never --format '{p}|{l}|{r}' | grep -v -e ' (/' -e '^$' | sed 's/ (\*)$//' | sort -u)

# own_files "NAME vVERSION": lists the licence files in a crate, with those of the code that it bundles.
own_files() {
    local dir
    for dir in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"${1/ v/-}"; do
        [ -d "$dir" ] || continue
        find "$dir" -type f \( -iname 'licen[cs]e*' -o -name 'COPYING*' -o -name 'NOTICE*' \) ! -name '*.rs' | sort
        return
    done
}

# shared_files LICENCE REPOSITORY: lists the files for a crate that was published without any. The Apache License is
# the same for all. Other licences name their holder, so they come from a crate of the same repository.
shared_files() {
    local crate licence repository
    if [[ $1 == *Apache-2.0* && $1 != *AND* ]]; then
        echo LICENSE-APACHE
        return
    fi
    while IFS='|' read -r crate licence repository; do
        if [ -n "$2" ] && [ "$licence|$repository" = "$1|$2" ] && own_files "$crate" | grep .; then return; fi
    done <<<"$CRATES"
}

printf '======== The Rust standard library (MIT OR Apache-2.0)\n\n'
cat LICENSE-APACHE
while IFS='|' read -r crate licence repository; do
    files=$(own_files "$crate")
    [ -n "$files" ] || files=$(shared_files "$licence" "$repository")
    if [ -z "$files" ]; then
        echo "error: $crate has no licence text ($licence): ask $repository to publish it, or use another crate" >&2
        exit 1
    fi
    printf '\n======== %s (%s)\n\n' "$crate" "$licence"
    while read -r file; do cat "$file" && echo; done <<<"$files"
done <<<"$CRATES"
