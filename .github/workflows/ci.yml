name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # No test may be skipped here, and some need root, mounts and network namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with:
          # `make upgrade-test` builds the last release from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y --no-install-recommends iproute2 systemd
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - uses: actions/cache@v5
        with:
          path: ~/.cache/quorate-ci
          key: ci-${{ runner.arch }}-${{ hashFiles('Cargo.*', 'rust-toolchain.toml', 'scripts/deps.sh') }}
      - name: CI, and all checks of a release each night and for each tag
        run: .ci/run ${{ (github.event_name == 'schedule' || github.ref_type == 'tag') && 'release' || '' }}

  demo-on-macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: Swatinem/rust-cache@v2
      - run: make demo

  long:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - uses: Swatinem/rust-cache@v2
      - run: make sweep
      - run: make mutants

  new-seeds:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      # Each run has its own range of seeds, and a repeated run has the same range.
      FIRST: ${{ github.run_number }}0000
    steps:
      - uses: actions/checkout@v7
      - uses: Swatinem/rust-cache@v2
      - run: make sweep SEEDS=4000
      - run: make sweep SEEDS=1000 ARGS=--progress

  outside-suites:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: stable
          cache-dependency-path: "**/go.sum"
      - uses: Swatinem/rust-cache@v2
      - run: make etcd-robustness
      - name: Each check rejects a falsified response
        run: |
          for kind in read old-read watch; do
            if make etcd-robustness RUNS=1 FALSIFY=$kind >falsified.log; then exit 1; fi
            grep ^FAILED falsified.log
          done
      - run: make kubernetes-storage
        if: ${{ !cancelled() }}
      - run: make haproxy backup-s3
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: etcd-robustness
          path: target/etcd-robustness/*/

  packages:
    if: github.ref_type == 'tag'
    needs: [tests, demo-on-macos, long]
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The packages need a glibc at least as new as that of the system that builds them. This image is Ubuntu 22.04.
    container:
      image: buildpack-deps:jammy
      options: --init
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions-rust-lang/setup-rust-toolchain@v1
        with:
          cache: false
          rustflags: ""
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make package
      - run: make wheel
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ github.ref_name }}-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error
