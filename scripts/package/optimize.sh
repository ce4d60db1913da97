#!/usr/bin/env bash
# Builds target/optimized/quorate with profile-guided optimization (PGO). It compiles a binary that counts which code
# runs, puts load on it with optimize-load.sh, and compiles again with these counts.
# Usage: scripts/package/optimize.sh [options of cargo build]
# CARGO_TARGET_DIR, if set, replaces the directory target.
# LLVM_PROFDATA, if set, names the llvm-profdata to use. It must have the LLVM version that `rustc -vV` shows.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

OPTIONS=("$@")
HOST=$(rustc --print host-tuple)
TARGET=${CARGO_TARGET_DIR:-target}
[[ $TARGET == /* ]] || TARGET=$PWD/$TARGET
WORK=$TARGET/pgo
BUILT=$WORK/$HOST/optimized/quorate
LLVM=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')

# Builds with one more compiler flag. --target keeps that flag away from build scripts.
build() {
    local flags
    # Flags in the environment replace those of .cargo/config.toml. The encoded form allows spaces in a path.
    read -ra flags <<<"--cfg tokio_unstable ${RUSTFLAGS:-}"
    CARGO_ENCODED_RUSTFLAGS=$(printf '%s\x1f' "${flags[@]}")$1 ${CARGO:-cargo} build \
        --profile optimized --locked --bin quorate --target "$HOST" --target-dir "$WORK" ${OPTIONS[@]+"${OPTIONS[@]}"}
}

# Prints the first llvm-profdata of the compiler's LLVM version. Another version may not read the counts, and that
# would show only after the first build.
find_profdata() {
    local program programs=("$(rustc --print target-libdir)/../bin/llvm-profdata" "llvm-profdata-$LLVM" llvm-profdata)
    if [ -n "${LLVM_PROFDATA:-}" ]; then programs=("$LLVM_PROFDATA"); fi

    for program in "${programs[@]}"; do
        if [[ $("$program" merge --version 2>/dev/null) == *"LLVM version $LLVM."* ]]; then
            echo "$program"
            return
        fi
    done
    return 1
}

if [ -z "${LLVM_PROFDATA:-}" ] && ! find_profdata >/dev/null && command -v rustup >/dev/null; then
    rustup component add llvm-tools || true
fi

if ! PROFDATA=$(find_profdata); then
    cat >&2 <<TEXT
error: this build needs llvm-profdata of LLVM $LLVM${LLVM_PROFDATA:+, which LLVM_PROFDATA ($LLVM_PROFDATA) is not}. Install it in one of these ways:
  rustup component add llvm-tools
  apt install llvm-$LLVM
  conda install -c conda-forge llvm-tools=$LLVM
If it is then not in the PATH, set LLVM_PROFDATA to its path.
TEXT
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
