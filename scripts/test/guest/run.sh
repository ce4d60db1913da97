#!/usr/bin/env bash
# Tests the Debian package, the units for jobs and the Compose file in an emulated machine without a network device: `make deploy-test`.
#   scripts/test/guest/run.sh [package] [jobs] [compose]
#   QUORATE_BIN   the program to test (default: the release build)
#   GUEST_DIR     where the built guest is kept (default: target/guest)
# Each test gets a fresh copy of the guest, and boots it twice, with a power cut in between. Needs root, on Debian for x86-64.
set -euo pipefail
QUORATE_BIN=${QUORATE_BIN:+$(realpath "$QUORATE_BIN")}
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
# shellcheck source=scripts/lib.sh
. scripts/lib.sh

HERE=scripts/test/guest
GUEST=${GUEST_DIR:-target/guest}
WORK=$GUEST/run
# A guest that prints nothing for this long counts as hung.
SILENCE_SECONDS_MAX=900
EMULATOR=

cut_power() {
    [ -n "$EMULATOR" ] || return 0
    kill -KILL "$EMULATOR" 2>/dev/null || true
    wait "$EMULATOR" 2>/dev/null || true
    EMULATOR=
}

# boot DISK STAGE: runs a stage of stages.sh in the guest, and cuts the power as soon as it has ended.
# With -icount, the guest's clock follows its instructions, so a slow or busy host causes no timeouts in it. With
# norandmaps, each process of a program has the same addresses, so QEMU translates its code only once.
boot() {
    local disk=$1 stage=$2 line output
    echo "== $stage"
    exec {output}< <(exec qemu-system-x86_64 -accel tcg -icount shift=0 -cpu Westmere -m 3G -nodefaults -nic none -display none -no-reboot \
        -kernel "$GUEST/vmlinuz" -initrd "$GUEST/initrd.img" \
        -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off norandmaps systemd.setenv=STAGE=$stage" \
        -drive "file=$disk,format=raw,if=virtio,cache=unsafe" -drive "file=$WORK/input.disk,format=raw,if=virtio,readonly=on" \
        -device virtio-rng-pci -serial "file:$GUEST/console.log" -serial stdio </dev/null)
    EMULATOR=$!

    while IFS=$'\r' read -r -t $SILENCE_SECONDS_MAX -u "$output" line && [[ $line != "exit code "* ]]; do
        printf '%5d s  %s\n' $SECONDS "$line"
    done
    cut_power
    exec {output}<&-
    [ "$line" = "exit code 0" ] || fail "$stage has failed: ${line:-the guest hangs or has stopped; see $GUEST/console.log}"
}

# Makes the disk with the program, its package, the files that are tested, and the tests.
pack_input() {
    local input=$WORK/input version
    mkdir -p "$input"
    cp -R $HERE/*.sh deploy docs/deploy.md docs/locks.md "$input"

    # Unpacking is slow in an emulator, so the program is stripped, and the package is not compressed.
    strip -o "$input/quorate" "${QUORATE_BIN:-$(target_dir)/release/quorate}"
    version=$("$input/quorate" --version | cut -d ' ' -f 2)
    QUORATE_BIN=$input/quorate PACKAGE_DIR=$WORK DPKG_DEB_COMPRESSOR_TYPE=none scripts/package/build.sh >/dev/null
    mv "$WORK/quorate_${version}_amd64.deb" "$input/quorate.deb"

    mke2fs -q -t ext4 -d "$input" "$WORK/input.disk" 1G >/dev/null
}

# Builds the guest, unless the same script has built it before.
build_guest() {
    if cmp -s $HERE/build.sh "$GUEST/built-by"; then return; fi
    echo "== building the guest in $GUEST"
    rm -rf --one-file-system "$GUEST"/{built-by,disk,tree}
    $HERE/build.sh "$GUEST"
    boot "$GUEST/disk" prepare
    cp $HERE/build.sh "$GUEST/built-by"
}

[ $# -gt 0 ] || set -- package jobs compose
for test in "$@"; do
    [[ $test =~ ^(package|jobs|compose)$ ]] || fail "usage: $0 [package] [jobs] [compose]"
done
[ "$(id -u) $(dpkg --print-architecture)" = "0 amd64" ] || fail "this test needs root, on Debian for x86-64"
scripts/deps.sh --guest

mkdir -p "$GUEST"
exec {lock}>"$GUEST/lock"
flock -n "$lock" || fail "another test uses $GUEST"
rm -rf "$WORK"
trap 'cut_power; rm -rf "$WORK"' EXIT

pack_input
build_guest
for test in "$@"; do
    cp --sparse=always "$GUEST/disk" "$WORK/disk"
    boot "$WORK/disk" "$test:before_power_cut"
    boot "$WORK/disk" "$test:after_power_cut"
done
echo "passed: $*"
