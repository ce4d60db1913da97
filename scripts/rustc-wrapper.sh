#!/bin/sh
# Cargo compiles this workspace's crates through this script (.cargo/config.toml).
#
# The dev profile is optimized because the simulator and the members that tests start must be fast. Examples and
# most tests spend their time waiting, so optimizing them only slows down the build. A Cargo profile cannot
# treat the targets of one package differently, so this script turns optimization off for those targets.
case "${CARGO_PKG_NAME:-} $* " in
    # These tests are CPU-bound, so they stay optimized.
    *" --crate-name check "* | *" --crate-name model "* | *" --crate-name store "*) ;;
    *" opt-level=1 "*" --test "* | *" examples/"*" opt-level=1 "* | *" scripts/"*" opt-level=1 "*) exec "$@" -C opt-level=0 ;;
esac
exec "$@"
