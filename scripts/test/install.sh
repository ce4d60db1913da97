#!/usr/bin/env bash
# Installs and embeds the last commit as a user would, outside of the checkout: `make install-test`.
#   scripts/test/install.sh [PROFILE [PART…]]
# PROFILE is the Cargo profile of the program: release (default), or dev. The parts are, in this order:
#   git       installs the program from the repository's URL, and tries it
#   debian    packs that program, installs the package, tries it, and removes it; needs root
#   embed     runs the README's example, with the README's dependencies, and again with the [patch] of earlier releases
#   crates    runs `cargo package --workspace`, and the example on these crates
# All builds share target/install-test. The program remains as target/install-test/root/bin/quorate.
# CARGO_TARGET_DIR, if set, replaces the directory target.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
URL=file://${ROOT// /%20}
PROFILE=${1:-release}
PARTS=("${@:2}")
[ ${#PARTS[@]} -gt 0 ] || PARTS=(git debian embed crates)
WORK=$(mktemp -d)
BIN='' IS_PACKAGE_OURS='' IS_USER_OURS=''

unset "${!QUORATE_@}"
TARGET=${CARGO_TARGET_DIR:-$ROOT/target}
[[ $TARGET == /* ]] || TARGET=$PWD/$TARGET
export CARGO_TARGET_DIR=$TARGET/install-test
INSTALLED=$CARGO_TARGET_DIR/root/bin/quorate
# Outside of the checkout, rustup would not read rust-toolchain.toml.
RUSTUP_TOOLCHAIN=$(sed -n 's/^channel = "\(.*\)"/\1/p' "$ROOT/rust-toolchain.toml")
export RUSTUP_TOOLCHAIN
# The example only has to run, so it is built as fast as possible.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_INCREMENTAL=0

step() { printf '\n== %s\n' "$*"; }
good() { echo "ok: $*"; }

fail() {
    echo "error: $*" >&2
    exit 1
}

# expect TEXT COMMAND…: fails unless the command succeeds and prints exactly TEXT.
expect() {
    local output
    output=$("${@:2}") || fail "failed: ${*:2}"
    [ "$output" = "$1" ] || fail "${*:2} printed \"$output\", not \"$1\""
}

remove_package() {
    if [ -n "$IS_PACKAGE_OURS" ]; then dpkg --purge quorate >/dev/null; fi
    if [ -n "$IS_USER_OURS" ] && getent passwd quorate >/dev/null; then userdel quorate; fi
    IS_PACKAGE_OURS='' IS_USER_OURS=''
}

# shellcheck disable=SC2317 # called by the trap
cleanup() {
    if [ -n "$BIN" ]; then "$BIN" cluster stop >/dev/null 2>&1 || true; fi
    remove_package
    rm -rf "$WORK"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# Starts a cluster, and points the client at it. The ports are random, so they may be taken.
start_cluster() {
    local started
    for _ in 1 2 3; do
        if started=$("$BIN" cluster start --base-port $((20000 + RANDOM % 9000))); then
            eval "$(grep '^  export' <<<"$started")"
            [ -n "${QUORATE_ENDPOINTS:-}" ] || fail "cluster start did not print its endpoints"
            return
        fi
    done
    fail "the cluster did not start"
}

# The page must come from the program, because no source tree is installed.
try_console() {
    local output url console page
    exec {output}< <(exec "$BIN" console --timeout 30s)
    console=$!
    read -r url <&"$output" || fail "the console printed no URL"
    page=$(curl -sS --noproxy '*' "${url%\?*}page/main.js" "${url/\/\?//api/keys?}") || true
    kill "$console"
    exec {output}<&-
    [[ $page == *hashchange*greeting* ]] || fail "the console served: $page"
    good "the console serves its page and the keys"
}

# try PROGRAM: takes a user's first steps in an empty directory.
try() {
    local level
    cd "$(mktemp -d -p "$WORK")"
    BIN=$1
    start_cluster
    "$BIN" put greeting hello --timeout 30s
    "$BIN" cluster kill leader
    for level in linearizable lease eventual; do
        expect hello "$BIN" get greeting --consistency "$level" --timeout 30s
    done
    good "the value survives its leader, at three levels"
    # shellcheck disable=SC2016 # the command expands the variable
    expect held "$BIN" lock job --timeout 30s -- sh -c '[ "$QUORATE_FENCING_TOKEN" -gt 0 ] && echo held'
    good "a command runs under a lock"
    try_console
    "$BIN" cluster stop
    unset "${!QUORATE_@}"
    "$BIN" torture --duration 10s --out torture
    good "$BIN works"
    BIN=''
}

# Cargo assumes that the sources below its home never change, and would reuse what it built from an earlier commit.
forget_earlier_builds() {
    cargo clean --quiet --manifest-path "$ROOT/Cargo.toml" --workspace --profile "$1"
}

test_git() {
    step "cargo install --locked --git $URL quorate"
    forget_earlier_builds "$PROFILE"
    cargo install --locked --git "$URL" quorate --profile "$PROFILE" --root "$CARGO_TARGET_DIR/root" --force
    try "$INSTALLED"
}

# Checks before any build that installing and removing the package would touch nothing of the user's.
check_debian() {
    local path
    if [ "$(id -u)" -ne 0 ] || ! command -v dpkg >/dev/null; then
        fail "installing the package needs root on Debian; to leave it out: $0 $PROFILE git embed crates"
    fi
    for path in /usr/bin/quorate /etc/quorate /etc/systemd/system/quorate.service; do
        [ ! -e "$path" ] || fail "$path exists: run this test on a machine where Quorate is not installed"
    done
}

test_debian() {
    step "make package, and dpkg --install"
    local package files file
    package=$ROOT/$(QUORATE_BIN=$INSTALLED "$ROOT/scripts/package/build.sh" | sed -n 's/^built \(.*\.deb\)$/\1/p')
    if command -v lintian >/dev/null; then
        # A program of the profile `dev` keeps its symbols.
        lintian --fail-on error,warning --suppress-tags unstripped-binary-or-object "$package" || fail "lintian rejects $package"
    else
        echo "note: lintian is not installed: the package is not checked against Debian's policy"
    fi
    getent passwd quorate >/dev/null || IS_USER_OURS=yes
    IS_PACKAGE_OURS=yes
    dpkg --install "$package" || fail "cannot install $package"
    getent passwd quorate >/dev/null || fail "the package did not create its user"
    files=$(dpkg --listfiles quorate)
    for file in quorate.service member.toml quorate.1.gz quorate-lock.1.gz completions/quorate _quorate quorate.fish; do
        grep -q "/$file\$" <<<"$files" || fail "the package lacks $file"
    done
    try /usr/bin/quorate
    remove_package
}

# Prints the README's first code block in a language.
readme_block() {
    awk -v fence="\`\`\`$1" '$0 == fence { inside = 1; next } inside && /^```/ { exit } inside' "$ROOT/README.md"
}

# Creates a crate around the README's example, and enters it. Its dependencies come from standard input.
new_crate() {
    cd "$(mktemp -d -p "$WORK")" && mkdir src
    printf '[package]\nname = "example"\nedition = "2024"\n\n%s\n' "$(cat)" >Cargo.toml
    readme_block rust >src/main.rs
}

run_example() {
    cargo run | tee output
    grep -q hello output || fail "the example did not print its value"
}

test_embed() {
    step "the README's example, from $URL"
    new_crate < <(readme_block toml | sed "s|git = \"[^\"]*\"|git = \"$URL\"|")
    run_example
    good "a program embeds Quorate from its repository"
}

# Prints the README's dependencies, with the unpacked crates standing in for a registry.
packaged_dependencies() {
    local crate name
    readme_block toml | sed 's|git = "[^"]*"|version = "*"|'
    echo '[patch.crates-io]'
    for crate in "$WORK"/crates/quorate-*; do
        name=$(basename "${crate%-*}")
        [ "$name" = quorate-codegen ] || echo "$name = { path = \"$crate\" }"
    done
}

test_crates() {
    step "cargo package --workspace, and the README's example on these crates"
    local crate
    git clone --quiet "$URL" "$WORK/clone" && cd "$WORK/clone"
    forget_earlier_builds dev
    # Cargo would also reuse its unpacked copies of the crates, as long as their version is the same.
    rm -rf "$CARGO_TARGET_DIR/package" "${CARGO_HOME:-$HOME/.cargo}"/registry/src/-*/quorate-*
    # A registry's users do not get the flags in .cargo/config.toml. The yardsticks need them, but are not published.
    RUSTFLAGS='' cargo package --workspace --exclude quorate-yardsticks
    mkdir "$WORK/crates"
    for crate in "$CARGO_TARGET_DIR"/package/quorate-*.crate; do
        [ "$(wc -c <"$crate")" -lt 10000000 ] || fail "$crate exceeds the 10 MB that crates.io accepts"
        tar -xzf "$crate" -C "$WORK/crates"
    done
    new_crate < <(packaged_dependencies)
    run_example
    good "a program embeds the packaged crates"
}

for part in "${PARTS[@]}"; do
    declare -F "test_$part" >/dev/null || fail "there is no part $part: choose from git, debian, embed and crates"
    if [ "$part" = debian ]; then check_debian; fi
done
git -C "$ROOT" diff --quiet HEAD || echo "note: changes that are not committed are not built"
for part in "${PARTS[@]}"; do
    cd "$WORK"
    "test_$part"
done
