# All tasks of the project. `make` without a target lists the common ones, and `make help ALL=1` lists all.

CARGO   ?= cargo
TARGET  := $(or $(CARGO_TARGET_DIR),target)
ROUNDS  ?=
NODES   ?= 3
DIR     ?= .cluster
# The last release: `make upgrade-test` starts from it, and `make record-release` records it.
FROM    ?= 0946a7ca
OLD     := $(or $(CI_CACHE),target)/upgrade/$(FROM)
# Its snippets and examples, after the upgrade steps of the changelog.
OLD_PROGRAMS := $(OLD)-programs
# A build of that release. It is built from the history unless this variable names one.
QUORATE_OLD_BIN ?= $(OLD)/target/debug/quorate
# `make deps` installs tools here.
TOOLS   ?= $(CURDIR)/target/tools
export PATH := $(TOOLS)/bin:$(PATH)
# As in the build of a wheel, so that PyO3 is compiled only once.
export PYO3_NO_PYTHON := 1

.DEFAULT_GOAL := help
.PHONY: help

# `##@` begins a group of targets that is always listed, and `##+` a group that is listed only with ALL=1.
help:
	@awk -F ':.*## ' -v all='$(ALL)' '/^##[@+] / { listed = all || /^##@/ } !listed { next } \
		/^##[@+] / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { sub(/: make [^ ]+ /, "\n                       ", $$2); printf "  %-18s %s\n", $$1, $$2 } \
		END { if (!all) print "\n`make help ALL=1` also lists fault tests, benchmarks and release tasks." }' $(MAKEFILE_LIST)

##@ Try Quorate
.PHONY: demo playground cluster clean-cluster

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
.PHONY: test test-ci test-long check fix proto deps compiler

# Runs a command, and then lists the checks and tests that it has skipped.
LIST_SKIPS := scripts/skips.sh
NO_ARGS = $(if $(ARGS),$(error ARGS go to the test runner of one suite: also give SUITE))

test: compiler ## Run the fast tests, which need only Rust and a C compiler
	@$(LIST_SKIPS) scripts/test/rust.sh fast

test-ci: $(if $(SUITE),deps) ## Run the tests that each change must pass: make test-ci [SUITE=go [ARGS='-run Watch']]
	@$(if $(SUITE),$(LIST_SKIPS) scripts/test/suite.sh ci $(SUITE) $(ARGS),$(NO_ARGS) scripts/test/stages.sh ci)

test-long: $(if $(SUITE),deps) ## Run all other tests: make test-long [SUITE=rust [ARGS=process::memory]]
	@$(if $(SUITE),scripts/deps.sh --long && $(LIST_SKIPS) scripts/test/suite.sh long $(SUITE) $(ARGS),$(NO_ARGS) scripts/test/stages.sh long)

check: deps ## Run all format checks, linters and type checkers
	@$(LIST_SKIPS) scripts/check/all.sh

fix: ## Format the code, and apply the fixes that clippy suggests
	$(CARGO) clippy --locked --profile lint --workspace --all-targets --features cloud,otlp --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

proto: ## Generate the Rust and Go code of the protobuf files
	$(CARGO) run --locked -p quorate-codegen
	clients/go/generate.sh

deps: ## Install the tools for building and checking
	@scripts/deps.sh

compiler:
	@scripts/deps.sh --build

##+ Test under faults
.PHONY: sim sweep mutants model torture track-record hosts chaos powercut

sim: compiler ## Simulate a cluster from a seed: make sim SEED=7 [NODES=5] [TRACE=1] [ARGS='--mutant …']
	@scripts/test/sim.sh run --seed $(or $(SEED),1) $(if $(filter file,$(origin NODES)),,--nodes $(NODES)) $(if $(TRACE),--trace) $(ARGS)

sweep: compiler ## Simulate many seeds: make sweep SEEDS=10000 [FIRST=1] [PROFILE=sweep]
	@scripts/test/sim.sh sweep --seeds $(or $(SEEDS),200) --first $(or $(FIRST),1) $(if $(ARGS),-- $(ARGS))

mutants: compiler ## Check that the simulator catches each planted bug
	@scripts/test/sim.sh mutants $(ARGS)

model: compiler ## Model-check leases, local reads and identity, with large bounds
	$(CARGO) test --locked --profile checked --workspace --exclude quorate-codegen --test model --test identity \
		-- --nocapture --test-threads=1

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
.PHONY: bench

bench: compiler ## Run a benchmark, or list them all: make bench [NAME=peers] [ARGS='--rounds 1']
	@scripts/bench/run.sh $(NAME) $(ARGS)

##+ Prepare a release
.PHONY: release-check semver upgrade-test install-test deploy-test record-release playground-picture

$(OLD)/Cargo.toml:
	mkdir -p $(OLD)
	git archive --output $(OLD).tar $(FROM) && tar -xf $(OLD).tar -C $(OLD) && rm $(OLD).tar

$(OLD)/target/debug/quorate: | $(OLD)/Cargo.toml compiler
	cd $(OLD) && CARGO_BUILD_BUILD_DIR=target $(CARGO) build --locked --bin quorate --target-dir target

release-check: ## Run the linters, both tiers of tests and upgrade-test; needs root
	@.ci/run release

semver: compiler $(OLD)/Cargo.toml ## Compare the Rust API with the last release: make semver [FROM=COMMIT]
	@scripts/check/semver.sh $(OLD)

upgrade-test: deps $(OLD)/Cargo.toml $(QUORATE_OLD_BIN) ## Test this build with the last release's members, clients and programs: make upgrade-test [FROM=COMMIT]
	program=$$(scripts/build.sh checked) && QUORATE_TEST_BIN="$$program" QUORATE_OLD_BIN="$(abspath $(QUORATE_OLD_BIN))" \
		$(CARGO) test --locked --test it -- --ignored --nocapture rolling_upgrade mixed_clients
	python3 tests/upgrade/steps.py $(OLD) $(OLD_PROGRAMS)
	CARGO="$(CARGO)" python3 tests/upgrade/rust_programs.py $(OLD_PROGRAMS)
	REQUIRE_PYTHON=1 QUORATE_TEST_SOURCES="$(abspath $(OLD_PROGRAMS))" scripts/test/python.sh all -o python_files=last_release.py

install-test: compiler ## Install and embed the last commit; needs root: make install-test [PROFILE=dev]
	@scripts/test/install.sh $(or $(PROFILE),release)

deploy-test: $(if $(QUORATE_BIN),,build) ## Test with systemd and Docker in an emulator; needs root: make deploy-test [QUORATE_BIN=PROGRAM] [ARGS=compose]
	@scripts/test/guest/run.sh $(ARGS)

record-release: compiler $(OLD)/Cargo.toml $(QUORATE_OLD_BIN) ## Record the data and names of a release: make record-release FROM=COMMIT
	QUORATE_RELEASE=$(FROM) QUORATE_OLD_SOURCE="$(abspath $(OLD))" QUORATE_OLD_BIN="$(abspath $(QUORATE_OLD_BIN))" \
		$(CARGO) test --locked --test it -- --ignored --nocapture record_a_release

playground-picture: deps $(if $(QUORATE_BIN),,build) ## Take the picture of the playground in the README again
	QUORATE_BIN="$$(realpath "$(or $(QUORATE_BIN),$(TARGET)/release/quorate)")" CHROMIUM=$$(command -v $(or $(CHROMIUM),chromium)) \
		node tests/browser/support/picture.js
