#!/bin/sh
# Type-checks the library and the program for macOS, on any system. Nothing is linked or run.
#
# The check needs Rust's standard library for macOS. If the compiler lacks it, this script installs a compiler that
# has it from conda-forge, or adds it with rustup. If neither works, it says so and skips the check.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

target=aarch64-apple-darwin
dir=$PWD/target/macos
# conda-forge does not have this library for the version in rust-toolchain.toml.
conda_rust=1.96.0

has_library() { [ -d "$("$1" --print target-libdir --target "$target" 2>/dev/null)" ]; }

# The dependencies of these packages are a C toolchain, and the machine has its own.
install_from_conda() {
    echo "installing Rust $conda_rust with its library for macOS to target/macos/toolchain"
    host=$(rustc --print host-tuple)
    micromamba create --yes --quiet --no-deps --prefix "$dir/toolchain" --override-channels --channel conda-forge \
        "rust=$conda_rust" "rust-std-$host=$conda_rust" "rust-std-$target=$conda_rust" >/dev/null
}

rustc=rustc
if has_library "$rustc"; then
    :
elif command -v micromamba >/dev/null 2>&1; then
    rustc=$dir/toolchain/bin/rustc
    has_library "$rustc" || install_from_conda || true
elif command -v rustup >/dev/null 2>&1; then
    rustup target add "$target" || true
fi

if ! has_library "$rustc"; then
    skip "the code for macOS" "Rust's library for it (rustup target add $target)"
    exit 0
fi

# The build scripts of ring and mimalloc compile C, which needs Apple's SDK. Cargo skips a build script if the
# configuration has a table with the name of its native library. ring's name contains its version.
ring=$($CARGO pkgid --locked ring | sed 's/.*@//' | tr . _)
RUSTC=$rustc RUSTFLAGS="-D warnings" CARGO_INCREMENTAL=0 \
    $CARGO check --locked --target "$target" --target-dir "$dir" --package quorate --lib --bin quorate \
    --config "target.$target.ring_core_${ring}_.rustc-link-lib=[]" \
    --config "target.$target.mimalloc.rustc-link-lib=[]"
echo "the library and the program type-check for $target"
