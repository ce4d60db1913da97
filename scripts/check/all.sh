#!/bin/sh
# Runs all format checks, linters and type checkers: `make check`. A failure does not stop the others.
cd "$(dirname "$0")/../.." || exit

code=0
scripts/check/scripts.sh || code=1
scripts/test/python.sh check || code=1
scripts/test/browser.sh check || code=1
scripts/check/deploy.sh || code=1
scripts/check/rust.sh || code=1
exit $code
