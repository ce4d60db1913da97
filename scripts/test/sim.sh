#!/usr/bin/env bash
# Builds the simulator if necessary, and runs it.
#   scripts/test/sim.sh run --seed 7 --trace      simulate one seed (also: `make sim SEED=7 TRACE=1`)
#   scripts/test/sim.sh sweep --seeds 1000        simulate many seeds
#   scripts/test/sim.sh scenario NAME             run a scenario
#   scripts/test/sim.sh mutants [NAMES]           run each known bug until it is caught
#   scripts/test/sim.sh test [ARGUMENTS]          run the simulator's tests
#   scripts/test/sim.sh --help                    show all options
# PROFILE=sweep selects a fully optimized build, which pays off for thousands of seeds.
# Exit code of `run`, `scenario` and `mutants`: 0 if every invariant held, 1 if not. (`make` turns 1
# into 2.)
set -euo pipefail
cd "$(dirname "$0")/../.."

cargo=${CARGO:-cargo}
if [ "${1:-}" = test ]; then
    shift
    exec "$cargo" test --locked --profile "${PROFILE:-checked}" --test sim -- "$@"
fi
built=$("$cargo" test --locked --profile "${PROFILE:-checked}" --test sim --no-run --message-format json-render-diagnostics)
program=$(grep -o '"executable":"[^"]*/sim-[^"]*"' <<<"$built" | tail -1 | cut -d'"' -f4)
exec "$program" "$@"
