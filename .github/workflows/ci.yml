name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # Each job builds once, so the compiler's cache for later builds would only cost time.
  CARGO_INCREMENTAL: "0"
  # Tests that are skipped here would run nowhere.
  REQUIRE_BROWSER: "1"
  REQUIRE_PYTHON: "1"
  # `make deps` installs Chromium only as root on Debian. The runner has this browser.
  CHROMIUM: google-chrome

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: make check
      - run: make test

  long:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          # `make upgrade-test` builds the last release from the history.
          fetch-depth: 0
      - run: make test-all
      - run: make sweep
      - run: make model
      - run: make mutants
      - run: make upgrade-test

  packages:
    if: github.ref_type == 'tag'
    needs: [quick, long]
    # The packages need a glibc at least as new as that of the system that builds them.
    runs-on: ubuntu-22.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
      - run: make package
      - run: make wheel
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ github.ref_name }}
          path: target/dist
          if-no-files-found: error
