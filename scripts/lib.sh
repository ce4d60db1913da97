# shellcheck shell=sh
# What the scripts for checks and tests share. They source this file from the root of the checkout.

# `make deps` installs tools here.
TOOLS=${TOOLS:-$PWD/target/tools}
PATH=$TOOLS/bin:$PATH
CARGO=${CARGO:-cargo}
# As in the build of a wheel, so that PyO3 is compiled only once.
export PYO3_NO_PYTHON=1
# Under `make -j`, Cargo would inherit the limit on jobs.
unset MAKEFLAGS MFLAGS

fail() {
    echo "error: $*" >&2
    exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

# Prints the directory in which Cargo builds. CARGO_TARGET_DIR or Cargo's configuration may have moved it.
target_dir() { $CARGO metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/'; }

# skip CHECK NEED: records that a check or test did not run, for scripts/skips.sh.
skip() {
    if [ -n "${SKIP_LOG:-}" ]; then echo "$1: needs $2" >>"$SKIP_LOG"; else echo "skipped $1: needs $2" >&2; fi
}

# can_check CHECK TOOL: succeeds if the tool is installed, and records a skip if not.
can_check() { has "$2" || { skip "$1" "$2" && false; }; }

# has_go_for MODULE CHECK: succeeds if Go is new enough for the module in that folder, and records a skip if not.
has_go_for() {
    release=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' "$1/go.mod")
    go list -f '{{context.ReleaseTags}}' runtime 2>/dev/null | grep -qFw "go$release" || { skip "$2" "Go $release" && false; }
}

# sources PATHSPEC…: prints the files that the linters must read, also those that are not committed yet.
sources() {
    git ls-files --cached --others --exclude-standard -- "$@" | grep -vxFf scripts/check/exempt.txt |
        while read -r file; do if [ -f "$file" ]; then echo "$file"; fi; done
}

# If JITTER_MS is set, gives all later programs random delays. Call this after building, or the compiler gets them too.
add_jitter() {
    [ -n "${JITTER_MS:-}" ] || return 0
    case $JITTER_MS in *[!0-9]* | 0*) fail "JITTER_MS is $JITTER_MS: give a positive number of milliseconds" ;; esac
    # Some tests start members as another user, who may be unable to read the checkout.
    library=${TMPDIR:-/tmp}/quorate-jitter-$(id -u).so
    built=$(mktemp)
    cc -shared -fPIC -O1 -Wall -Wextra -Werror -o "$built" scripts/test/jitter.c -ldl
    chmod 755 "$built"
    mv -f "$built" "$library"
    export JITTER_MS LD_PRELOAD="$library${LD_PRELOAD:+:$LD_PRELOAD}"
}
