#!/bin/sh
# Type-checks what no test builds: the library without its default features, and the library and program for macOS.
#
# The second check runs on any system, but needs Rust's standard library for macOS. If rustup cannot add that, it is skipped.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

export CARGO_BUILD_WARNINGS=deny

$CARGO clippy --locked --profile lint --package quorate --no-default-features --lib

target=aarch64-apple-darwin

has_library() { [ -d "$(rustc --print target-libdir --target "$target" 2>/dev/null)" ]; }

has_library || rustup target add "$target" || true
if ! has_library; then
    skip "the code for macOS" "Rust's library for it (rustup target add $target)"
    exit 0
fi

# The build scripts of ring and mimalloc compile C, which needs Apple's SDK. Cargo skips a build script if the
# configuration has a table with the name of its native library. ring's name contains its version.
ring=$($CARGO pkgid --locked ring | sed 's/.*@//' | tr . _)
$CARGO check --locked --profile lint --target "$target" --package quorate --lib --bin quorate \
    --config "target.$target.ring_core_${ring}_.rustc-link-lib=[]" \
    --config "target.$target.mimalloc.rustc-link-lib=[]"
echo "the library and the program type-check for $target"
