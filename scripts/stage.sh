#!/usr/bin/env bash
# Runs a command, and adds its time to the file that STAGE_LOG names, if any: scripts/stage.sh COMMAND…
set -eu
[ -n "${STAGE_LOG:-}" ] || exec "$@"

TIMEFORMAT="%0R %0U %0S $*"
{ time "$@" 2>&3 3>&- || exit; } 3>&2 2>>"$STAGE_LOG"
