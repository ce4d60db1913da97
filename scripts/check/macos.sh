#!/bin/sh
# Type-checks the library and the program for macOS, on any system. Nothing is linked or run.
#
# The check needs Rust's standard library for macOS. If rustup cannot add that, the script says so and skips the check.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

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
RUSTFLAGS="-D warnings" CARGO_INCREMENTAL=0 \
    $CARGO check --locked --target "$target" --target-dir target/macos --package quorate --lib --bin quorate \
    --config "target.$target.ring_core_${ring}_.rustc-link-lib=[]" \
    --config "target.$target.mimalloc.rustc-link-lib=[]"
echo "the library and the program type-check for $target"
