#!/bin/sh
# Compares the Rust API with a release's, through cargo-semver-checks: `make semver`.
#   scripts/check/semver.sh SOURCES    SOURCES is a folder with the release's sources
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

release=${1:?usage: $0 SOURCES}
work=$(target_dir)/semver

# The tool does not follow a re-export into another crate, so this lists the public crates. It misses the few public items
# of the internal crates, such as `Status`.
crates="quorate quorate-client quorate-config quorate-types"

# describe SOURCES NAME: has rustdoc describe the crates in $work/NAME. The tool would do that too, but it would
# ignore Cargo.lock, and check the dependencies again for each crate.
# Both versions are described with this checkout's toolchain, because the format of the description depends on it.
describe() {
    rm -rf "$work/doc" "${work:?}/$2"
    # shellcheck disable=SC2046,SC2086 # one word per crate
    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS="-Z unstable-options --output-format=json --document-private-items \
        --document-hidden-items --cap-lints=allow" $CARGO doc --locked --quiet --no-deps --lib --target-dir "$work" \
        --manifest-path "$1/Cargo.toml" --no-default-features --features serde $(printf -- '--package %s ' $crates)
    mv "$work/doc" "$work/$2"
}

# Optimizing the tool would take longer than all its runs.
has cargo-semver-checks ||
    CARGO_PROFILE_DEV_DEBUG=false $CARGO install --locked --debug --root "$TOOLS" cargo-semver-checks

describe "$release" released
describe . current

broken=
for crate in $crates; do
    echo "$crate:"
    file=$(echo "$crate" | tr - _).json
    $CARGO semver-checks --baseline-rustdoc "$work/released/$file" --current-rustdoc "$work/current/$file" \
        --release-type minor || broken="$broken $crate"
done
[ -z "$broken" ] || fail "the API has changed in:$broken. CONTRIBUTING.md says which changes are allowed"
