#!/usr/bin/env bash
# Builds target/optimized/quorate with profile-guided optimization (PGO). It compiles a binary that counts which code
# runs, puts load on it with optimize-load.sh, and compiles again with these counts.
# Usage: scripts/package/optimize.sh [options of cargo build]
# CARGO_TARGET_DIR, if set, replaces the directory target.
# Without rustup, set LLVM_PROFDATA to an llvm-profdata of the LLVM version that `rustc -vV` shows.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

OPTIONS=("$@")
HOST=$(rustc --print host-tuple)
TARGET=${CARGO_TARGET_DIR:-target}
[[ $TARGET == /* ]] || TARGET=$PWD/$TARGET
WORK=$TARGET/pgo
BUILT=$WORK/$HOST/optimized/quorate
PROFDATA=${LLVM_PROFDATA:-$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata}

# Builds with one more compiler flag. --target keeps that flag away from build scripts.
build() {
    local flags
    # Flags in the environment replace those of .cargo/config.toml. The encoded form allows spaces in a path.
    read -ra flags <<<"--cfg tokio_unstable ${RUSTFLAGS:-}"
    CARGO_ENCODED_RUSTFLAGS=$(printf '%s\x1f' "${flags[@]}")$1 ${CARGO:-cargo} build \
        --profile optimized --locked --bin quorate --target "$HOST" --target-dir "$WORK" ${OPTIONS[@]+"${OPTIONS[@]}"}
}

command -v "$PROFDATA" >/dev/null || [ -n "${LLVM_PROFDATA:-}" ] || rustup component add llvm-tools || true
if ! command -v "$PROFDATA" >/dev/null; then
    echo "error: $PROFDATA is missing: run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA" >&2
    exit 1
fi

build -Cprofile-generate
# A new binary or load gives the profile a new name, which makes Cargo compile the dependencies again too.
PROFILE=$WORK/$(cat "$BUILT" scripts/package/optimize-load.sh | cksum | cut -d' ' -f1).profdata
if [ ! -f "$PROFILE" ]; then
    echo "Recording a profile under load."
    rm -rf "$WORK/counts"
    PATH=$(dirname "$BUILT"):$PATH LLVM_PROFILE_FILE=$WORK/counts/%p.profraw scripts/package/optimize-load.sh
    # Skip the incomplete file of a process that was killed while it exited.
    "$PROFDATA" merge --failure-mode=all --output "$WORK/counts/merged" "$WORK"/counts/*.profraw
    mv "$WORK/counts/merged" "$PROFILE"
    rm -rf "$WORK/counts"
fi
build "-Cprofile-use=$PROFILE"
mkdir -p "$TARGET/optimized"
install "$BUILT" "$TARGET/optimized/quorate"
