#!/bin/sh
# confine.sh VOLUME… -- COMMAND…: runs a command in a mount namespace of its own, in which each volume is a mount point.
# The file systems of all other places where a program might write are read-only.
# shellcheck disable=SC2016 # the inner shell expands the variables
exec unshare --map-root-user --mount sh -euc '
    others=$(for place in / /tmp /var/tmp /dev/shm "${TMPDIR:-/}" "$PWD" "$1/.."; do
        [ ! -d "$place" ] || findmnt --noheadings --output TARGET --target "$place"
    done | sort -u)

    while [ "$1" != -- ]; do
        mount --no-mtab --bind "$1" "$1"
        shift
    done
    shift

    echo "$others" | while read -r other; do mount --no-mtab -o remount,bind,ro "$other"; done
    cd "$PWD"
    exec "$@"
' confine "$@"
