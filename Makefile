# All tasks of the project. `make` without a target lists the common ones, and `make help ALL=1` lists all.

CARGO   ?= cargo
TARGET  := $(or $(CARGO_TARGET_DIR),target)
ROUNDS  ?=
NODES   ?= 3
DIR     ?= .cluster
# The last release: `make upgrade-test` starts from it, and `make record-release` records it.
FROM    ?= 0946a7ca
OLD     := target/upgrade/$(FROM)
# Its snippets and examples, after the upgrade steps of the changelog.
OLD_PROGRAMS := $(OLD)-programs
# A build of that release. It is built from the history unless this variable names one.
QUORATE_OLD_BIN ?= $(OLD)/target/debug/quorate
# `make deps` installs tools here.
export PATH := $(CURDIR)/target/tools/bin:$(PATH)
# As in the build of a wheel, so that PyO3 is compiled only once.
export PYO3_NO_PYTHON := 1

.DEFAULT_GOAL := help
.PHONY: help

# `##@` begins a group of targets that is always listed, and `##+` a group that is listed only with ALL=1.
help:
	@awk -F ':.*## ' -v all='$(ALL)' '/^##[@+] / { listed = all || /^##@/ } !listed { next } \
		/^##[@+] / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { sub(/: make [^ ]+ /, "\n                       ", $$2); printf "  %-18s %s\n", $$1, $$2 } \
		END { if (!all) print "\n`make help ALL=1` also lists single test suites, fault tests, benchmarks and release tasks." }' $(MAKEFILE_LIST)

##@ Try Quorate
.PHONY: demo playground cluster clean-cluster contrast examples

demo: ## Start three members, compare the reads in a partition, fence a lock holder, kill the leader
	@scripts/deps.sh --demo
	@scripts/demo.sh

playground: compiler ## Break a cluster in a browser, and see which reads go stale: make playground [NODES=5]
	@program=$$(scripts/build.sh dev) && exec "$$program" playground --nodes $(NODES) $(ARGS)

cluster: ## Start a local cluster: make cluster NODES=3 DIR=.cluster
	@scripts/cluster.sh start --nodes $(NODES) --dir $(DIR)

clean-cluster: ## Stop the local cluster and delete its data
	@scripts/cluster.sh stop --dir $(DIR)
	@scripts/cluster.sh clean --dir $(DIR)

contrast: compiler ## Compare the read levels under faults, in an HTML report
	rm -rf target/contrast
	program=$${QUORATE_BIN:-$$(scripts/build.sh dev)} && \
		"$$program" torture --script contrast --workload register --duration 60s --seed 1 --out target/contrast
	@echo "open target/contrast/report.html"

examples: compiler ## Run the examples of locks and elections
	$(CARGO) run --locked --example paused_holder
	$(CARGO) run --locked --example cron
	$(CARGO) run --locked --example leader

##@ Build
.PHONY: build optimized package wheel

build: compiler ## Build target/release/quorate: make build [FEATURES=cloud,otlp]
	$(CARGO) build --release --locked --bin quorate $(if $(FEATURES),--features $(FEATURES))

# Those who install a package cannot add a feature, and traces cost nothing until they are turned on.
optimized package: FEATURES ?= otlp
optimized: compiler ## Build target/optimized/quorate, the binary of the packages: make optimized [FEATURES=cloud,otlp]
	CARGO="$(CARGO)" scripts/package/optimize.sh --features "$(FEATURES)"

package: $(if $(QUORATE_BIN),,optimized) ## Build a Debian package and an archive in target/dist: make package [QUORATE_BIN=PROGRAM]
	@QUORATE_BIN="$(or $(QUORATE_BIN),$(TARGET)/optimized/quorate)" scripts/package/build.sh

wheel: compiler ## Build the Python package in target/dist: make wheel [PROFILE=optimized]
	@CARGO="$(CARGO)" python3 crates/python/backend/quorate_build.py target/dist $(PROFILE)

##@ Develop
.PHONY: test test-ci test-long test-all check lint fix proto deps compiler
.PHONY: lint-rust lint-others all-tiers ci-tier long-tier checked real-time-tests long-sim long-slow long-browser long-libraries long-real-time-tests
.PHONY: check-and-test check-in-background unoptimized-tests waiting-tests client-tests other-waiting-tests

# Runs a command, and then lists the checks and tests that it has skipped.
LIST_SKIPS := scripts/skips.sh
# Runs a command, and records its time for `.ci/run`.
STAGE := scripts/stage.sh
# Makes two targets at once, so that one can use the cores that the other leaves idle.
BOTH = $(MAKE) --no-print-directory --assume-old=deps --keep-going -j2
# Makes targets one after the other, also within BOTH.
IN_TURN = env MAKEFLAGS= $(MAKE) --no-print-directory --assume-old=deps --keep-going
# The planted bugs that CI tries: one in a client's writes, one in its locks, and one in a store's disk.
CI_PLANTED := retry-write no-fencing no-fsync

test: compiler ## Run the fast tests, which need only Rust and a C compiler
	@$(LIST_SKIPS) $(STAGE) scripts/test/rust.sh fast

test-ci: deps ## Run the tests that each change must pass: all but the long tier
	@$(LIST_SKIPS) $(IN_TURN) ci-tier

test-long: deps ## Run the long tier: more seeds, the largest tests, all deliberate bugs, and the check for macOS
	@$(LIST_SKIPS) $(IN_TURN) long-tier

test-all: deps ## Run both test-ci and test-long
	@$(LIST_SKIPS) $(IN_TURN) all-tiers

# For `.ci/run`. The linters use the CPU time that the tests leave while they wait for timeouts.
check-and-test: deps
	@$(LIST_SKIPS) $(BOTH) check-in-background test-ci

# Cargo locks its target directory, so the tests would have to wait for a shared one.
check-in-background:
	@nice -n 19 env CARGO_TARGET_DIR="$(TARGET)/check" $(IN_TURN) check

all-tiers: ci-tier long-tier

ci-tier:
	@$(BOTH) unoptimized-tests checked
	@$(BOTH) test-sim real-time-tests

long-tier: checked
	@$(BOTH) long-sim long-real-time-tests check-macos

checked:
	@CARGO_TERM_QUIET=true $(STAGE) nice scripts/build.sh checked >/dev/null

unoptimized-tests:
	@$(IN_TURN) test test-docs

real-time-tests:
	@$(IN_TURN) waiting-tests test-slow

# These mostly wait, so they share the machine. Some of the slow tests need all of it.
waiting-tests:
	@$(BOTH) client-tests other-waiting-tests

client-tests:
	@$(IN_TURN) test-python test-go

other-waiting-tests:
	@$(IN_TURN) test-browser test-libraries test-hosts test-planted BUGS='$(CI_PLANTED)'

long-sim:
	@$(STAGE) scripts/test/rust.sh long-sim

long-real-time-tests:
	@$(IN_TURN) test-planted torture-go long-libraries long-slow long-browser BUGS=

long-slow:
	@$(STAGE) scripts/test/rust.sh long-slow

long-browser:
	@$(STAGE) scripts/deps.sh --long
	@$(STAGE) scripts/test/browser.sh long $(ARGS)

long-libraries: deps
	@$(LIST_SKIPS) $(STAGE) scripts/test/libraries.sh all $(ARGS)

check: deps ## Run all format checks, linters and type checkers
	@$(LIST_SKIPS) $(BOTH) lint

lint: lint-rust lint-others

lint-rust:
	$(STAGE) scripts/check/rust.sh

lint-others:
	$(STAGE) scripts/check/scripts.sh
	$(STAGE) scripts/test/python.sh check
	$(STAGE) scripts/test/browser.sh check
	$(STAGE) scripts/check/deploy.sh

fix: ## Format the code, and apply the fixes that clippy suggests
	$(CARGO) clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

proto: ## Generate the Rust and Go code of the protobuf files
	$(CARGO) run --locked -p quorate-codegen
	clients/go/generate.sh

deps: ## Install the tools for building and checking
	@$(STAGE) scripts/deps.sh

compiler:
	@scripts/deps.sh --build

##+ Run one suite of test-all
.PHONY: test-docs test-slow test-sim test-python test-go torture-go test-libraries test-browser test-hosts test-planted check-macos

test-docs: compiler ## Run the examples in the API documentation, and check what an embedding program compiles
	@$(STAGE) scripts/test/rust.sh docs

test-slow: deps ## Run the slow Rust tests, mostly on real processes, without the long tier
	@$(LIST_SKIPS) $(STAGE) scripts/test/rust.sh slow

test-sim: deps ## Run the tests of the model and the simulator, without the long tier
	@$(STAGE) scripts/test/rust.sh sim

test-python: deps ## Run the tests of the Python package: make test-python [ARGS='-k fork']
	@$(LIST_SKIPS) $(STAGE) scripts/test/python.sh test $(ARGS)

test-go: deps ## Run the tests of the Go module: make test-go [ARGS='-run Watch']
	@$(LIST_SKIPS) $(STAGE) scripts/test/go.sh test $(ARGS)

torture-go: deps ## Test the Go module under faults: make torture-go [ARGS='--nodes 5']
	@$(LIST_SKIPS) $(STAGE) scripts/test/go.sh torture $(ARGS)

test-libraries: deps ## Run the quick rows of the contract on all three libraries; needs root: make test-libraries [ARGS='-k go']
	@$(LIST_SKIPS) $(STAGE) scripts/test/libraries.sh quick $(ARGS)

test-browser: deps ## Test the console and the playground in Chromium
	@$(LIST_SKIPS) $(STAGE) scripts/test/browser.sh test $(ARGS)

test-hosts: deps ## Run a few of the cases of `make hosts`; needs root
	@$(LIST_SKIPS) $(STAGE) scripts/test/hosts.sh --short

test-planted: deps ## Check that torture finds each planted bug; one needs root: make test-planted [BUGS=read-cache]
	@$(LIST_SKIPS) $(STAGE) scripts/test/track-record.sh --short $(BUGS)

check-macos: compiler ## Type-check the library and the binary for macOS
	@$(STAGE) nice scripts/check/macos.sh

##+ Test under faults
.PHONY: sim sweep mutants model torture track-record hosts chaos powercut

sim: compiler ## Simulate a cluster from a seed: make sim SEED=7 [NODES=5] [TRACE=1] [ARGS='--mutant …']
	@scripts/test/sim.sh run --seed $(or $(SEED),1) $(if $(filter file,$(origin NODES)),,--nodes $(NODES)) $(if $(TRACE),--trace) $(ARGS)

sweep: compiler ## Simulate many seeds: make sweep SEEDS=10000 [FIRST=1] [PROFILE=sweep]
	@scripts/test/sim.sh sweep --seeds $(or $(SEEDS),200) --first $(or $(FIRST),1) $(if $(ARGS),-- $(ARGS))

mutants: compiler ## Check that the simulator catches each planted bug
	@scripts/test/sim.sh mutants $(ARGS)

model: compiler ## Model-check leases, local reads and identity, with large bounds
	$(CARGO) test --locked --profile checked -p quorate-model -- --include-ignored --nocapture --test-threads=1

torture: build ## Inject faults into real processes, and check the history: make torture MINUTES=10 [SEED=7] [NODES=5] [OUT=target/torture/…]
	"$(TARGET)/release/quorate" torture --duration $(or $(MINUTES),1)m $(if $(SEED),--seed $(SEED)) --nodes $(NODES) \
		--out $(or $(OUT),target/torture/$(shell date +%Y%m%d-%H%M%S)) $(ARGS)

track-record: deps $(if $(QUORATE_BIN),,build) ## Count how often torture finds known bugs: make track-record [ARGS='--runs 1 read-cache etcd-3.5.1']
	@QUORATE_BIN="$(or $(QUORATE_BIN),$(TARGET)/release/quorate)" $(LIST_SKIPS) scripts/test/track-record.sh $(ARGS)

hosts: deps ## Test on separate hosts, with DNS and a balancer; needs root: make hosts [ARGS=torture MINUTES=10]
	@REQUIRE_ALL=1 $(LIST_SKIPS) scripts/test/hosts.sh $(ARGS)

chaos: compiler ## Kill members under load, in a release build: make chaos ROUNDS=200
	$(CARGO) build --release --locked --bin quorate
	QUORATE_TEST_BIN="$$(realpath "$(TARGET)/release/quorate")" QUORATE_CHAOS_ROUNDS=$(or $(ROUNDS),200) \
		$(CARGO) test --locked --test it -- --nocapture --test-threads=1 process::chaos

powercut: build ## Simulate power cuts; needs root: make powercut ROUNDS=20
	@scripts/test/powercut.sh --rounds $(or $(ROUNDS),20)

##+ Test with other software
.PHONY: etcd-robustness kubernetes-storage import-etcd patroni haproxy prometheus backup-s3

etcd-robustness: $(if $(QUORATE_BIN),,build) ## Let etcd's robustness suite judge members under faults: make etcd-robustness [RUNS=30] [FALSIFY=read]
	@scripts/interop/etcd-robustness.sh $(if $(RUNS),--runs $(RUNS)) $(if $(FALSIFY),--falsify $(FALSIFY))

kubernetes-storage: $(if $(QUORATE_BIN),,build) ## Run the tests of Kubernetes' etcd storage: make kubernetes-storage [ARGS='-v -run TestWatch']
	@scripts/interop/kubernetes-storage.sh $(ARGS)

import-etcd: build ## Import a real etcd over TLS while it compacts: make import-etcd [ARGS="100000 400000"]
	@scripts/interop/import-etcd.sh $(ARGS)

patroni: build ## Run PostgreSQL under Patroni, and kill the primary: make patroni [ARGS=--keep]
	@scripts/interop/patroni.sh $(ARGS)

haproxy: build ## Test a web service's failover behind HAProxy
	@scripts/interop/haproxy.sh $(ARGS)

prometheus: build ## Check the dashboard and alerts with a real Prometheus
	@scripts/interop/prometheus.sh $(ARGS)

backup-s3: compiler ## Test backups in S3 with a local server
	$(CARGO) test --locked --package quorate-backup --features cloud
	$(CARGO) build --locked --features cloud --bin quorate
	@scripts/interop/backup-s3.sh

##+ Benchmark
.PHONY: bench-peers bench-light yardsticks bench-distance bench-size bench-check failover large soak

bench-peers: build optimized ## Compare both builds with etcd, ZooKeeper and NATS: make bench-peers [ARGS='--rounds 1']
	@scripts/bench/run.sh peers $(ARGS)

bench-light: yardsticks ## Compare etcd and Quorate when idle, and with one client: make bench-light [ARGS='--rounds 1']
	@scripts/bench/run.sh light $(ARGS)

# Built together, these share the compiled libraries with the server.
yardsticks: compiler
	$(CARGO) build --release --locked -p quorate -p quorate-yardsticks --bins

bench-distance: $(if $(QUORATE_BIN),,build) ## Compare etcd and Quorate over slow links; needs root: make bench-distance [ARGS='--members 3 --round-trips 40']
	@scripts/bench/run.sh distance $(ARGS)

bench-size: build ## Compare etcd and Quorate with 5,000 programs, and with a gigabyte: make bench-size [ARGS='--cases idle']
	$(CARGO) build --release --locked --example fleet
	@scripts/bench/run.sh size $(ARGS)

bench-check: yardsticks ## Fail if the work or the CPU time per operation has grown
	scripts/bench/run.sh counts --check
	scripts/bench/run.sh measure check

failover: yardsticks ## Compare etcd and Quorate while one member has a fault: make failover [ARGS='--members leader']
	@scripts/bench/run.sh failover $(ARGS)

large: build ## List and delete a million keys, also on etcd; needs root
	$(CARGO) build --release --locked --example large
	scripts/bench/run.sh large $(ARGS)

soak: build ## Check the heap of a small store, then run at full load: make soak MINUTES=30
	scripts/bench/run.sh heap
	scripts/bench/run.sh measure soak --minutes $(or $(MINUTES),30)

##+ Prepare a release
.PHONY: semver upgrade-test install-test deploy-test record-release playground-picture

$(OLD)/Cargo.toml:
	mkdir -p $(OLD)
	git archive --output $(OLD).tar $(FROM) && tar -xf $(OLD).tar -C $(OLD) && rm $(OLD).tar

$(OLD)/target/debug/quorate: | $(OLD)/Cargo.toml compiler
	cd $(OLD) && $(CARGO) build --locked --bin quorate --target-dir target

semver: compiler $(OLD)/Cargo.toml ## Compare the Rust API with the last release: make semver [FROM=COMMIT]
	@scripts/check/semver.sh $(OLD)

upgrade-test: deps $(OLD)/Cargo.toml $(QUORATE_OLD_BIN) ## Test this build with the last release's members, clients and programs: make upgrade-test [FROM=COMMIT]
	program=$$(scripts/build.sh checked) && QUORATE_TEST_BIN="$$program" QUORATE_OLD_BIN="$(abspath $(QUORATE_OLD_BIN))" \
		$(CARGO) test --locked --test it -- --ignored --nocapture rolling_upgrade mixed_clients
	python3 tests/upgrade/steps.py $(OLD) $(OLD_PROGRAMS)
	CARGO="$(CARGO)" python3 tests/upgrade/rust_programs.py $(OLD_PROGRAMS)
	REQUIRE_PYTHON=1 QUORATE_TEST_SOURCES="$(abspath $(OLD_PROGRAMS))" scripts/test/python.sh test -o python_files=last_release.py

install-test: compiler ## Install and embed the last commit; needs root: make install-test [PROFILE=dev]
	@scripts/test/install.sh $(or $(PROFILE),release)

deploy-test: $(if $(QUORATE_BIN),,build) ## Test with systemd and Docker in an emulator; needs root: make deploy-test [QUORATE_BIN=PROGRAM] [ARGS=compose]
	@scripts/test/guest/run.sh $(ARGS)

record-release: deps $(OLD)/Cargo.toml $(QUORATE_OLD_BIN) ## Run the long tier, and record the data and names of a release: make record-release FROM=COMMIT
	@git diff --quiet $(FROM) -- Cargo.lock bin crates proto src tools || \
		{ echo "error: the long tier must test $(FROM), but this checkout has other sources: check out that commit" >&2; exit 1; }
	@REQUIRE_ALL=1 $(IN_TURN) test-long
	QUORATE_RELEASE=$(FROM) QUORATE_OLD_SOURCE="$(abspath $(OLD))" QUORATE_OLD_BIN="$(abspath $(QUORATE_OLD_BIN))" \
		$(CARGO) test --locked --test it -- --ignored --nocapture record_a_release

playground-picture: deps $(if $(QUORATE_BIN),,build) ## Take the picture of the playground in the README again
	QUORATE_BIN="$$(realpath "$(or $(QUORATE_BIN),$(TARGET)/release/quorate)")" CHROMIUM=$$(command -v $(or $(CHROMIUM),chromium)) \
		node tests/browser/support/picture.js
