# What people and CI run. Set-up is part of each target: .ci/setup fetches missing tools, and asks before it installs a package.

SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/orch-target
TOOLS := $(abspath $(CARGO_TARGET_DIR))/tools
export PATH := $(TOOLS)/bin:$(HOME)/.cargo/bin:$(PATH)
# A build that cannot make the web UI fails, instead of leaving it out.
export ORCH_UI := required
# Incremental state makes a first build slower by a third. Export CARGO_INCREMENTAL=1 if you edit and build in a loop.
export CARGO_INCREMENTAL ?= 0

DEBUG_BIN := $(CARGO_TARGET_DIR)/debug/orch
RELEASE_BIN := $(CARGO_TARGET_DIR)/release/orch
PACKAGES ?= $(CARGO_TARGET_DIR)/packages

.PHONY: help setup setup-tests setup-system check advisories doc test test-system cost test-wasm-toolchains test-guest test-reboot test-engines soak test-faults test-quiet test-kms test-upgrade test-limits compare fuzz dist test-dist weight bench bench-mesh bench-wasm bench-nomad bench-queue bench-ui ui-long simulate test-mutants chaos churn density edge demo demo-stop clean

define HELP
Try it
  make demo                  builds, runs five examples on a development agent, and prints the address of its web UI
  make demo-stop             ends that agent and its tasks

Before each commit (`bash .ci/run` is CI: these three, and the limits in .ci/limits.toml)
  make check                 format, dependencies (bans, licences, sources), lints, types of the web UI, doctests, pages of the SDK
  make test                  the tests that need neither root nor other programs
  make test-system           all other tests; needs root, container engines, a browser and more

Further checks (CONTRIBUTING.md says which change needs which)
  make advisories            known vulnerabilities of the crates in Cargo.lock; needs the internet
  make doc                   the documentation of all crates; fails at a broken link
  make test-wasm-toolchains  components in Rust, Python and JavaScript, under orch and under `wasmtime serve`
  make test-guest            sandboxes and limits with only cgroups v2, and mounts of NFS and SMB, in an emulated machine
  make test-reboot           reboots and power cuts in that machine: without a server in 1970, and with systemd, Docker and Podman
  make test-engines          the tests of containers on the newest Docker, with both image stores, and Podman of Debian; needs root
  make test-kms              keys of OpenBao and of moto's AWS KMS, and tasks that read secrets of OpenBao
  make test-upgrade          upgrades a cluster of the last release agent by agent, under writes; needs root
  make test-limits           each limit of docs/limits.md, on an agent with 1 GiB; LIMIT=HCL for the cases with that in their name
  make compare               puts the cases in tests/compare to orch, Traefik, Nomad, Vault and Consul

Search for faults
  make fuzz                  damaged input for each parser; FOR=10m for each, TARGET=templates for one
  make simulate              200 seeds of the simulation, and shrinks the first that fails; SEEDS=200..5000 for others
  make test-mutants          puts the faults in tests/simulation/mutants back, and prints the seed that finds each
  make chaos                 kills, pauses, cuts off and replaces real agents 200 times in a row; FAULTS=50 for fewer
  make test-faults           lasting faults in clusters of three machines: each is listed, sent, and ends; FAULT=disk for some; needs root
  make test-quiet            an hour of deployments, drains and restarts there sends no message; MINUTES=10 for less; needs root
  make soak                  works a secured cluster for an hour, and fails if anything grows; MINUTES=10 for less; needs root

Measure
  make weight                CPU time of a cold build and size of the code, by crate; PROFILE=release for that profile
  make cost                  instructions of the hot operations; BESIDE=path/to/orch for ratios, PROFILE=release for that profile
  make bench                 the benchmarks, with a release build; each of the following runs one
  make bench-nomad           the README's table: start of an agent and of tasks, memory, registrations and lists, beside Nomad
  make bench-queue           the cost of a queue of 100,000 jobs, the same beside Nomad, and its order through a lost leader
  make bench-wasm            CPU time of a request to a component beside `wasmtime serve`, its wake, its memory at rest
  make bench-mesh            CPU time of the mesh beside two HAProxy with mutual TLS, memory of the relay, start of an allocation
  make bench-ui              sizes, times and memory of the web UI with 10,000 allocations, beside Nomad's
  make ui-long               the same, with 10 minutes of changes before the heap is measured
  make churn                 10,000 allocations that change and fail, on 100 simulated nodes
  make density               100, 300 and 1,000 tasks on one node
  make edge                  10,000 nodes, a slow link, reboots, idle traffic, in an hour; PARTS=fleet, slow-link, reboot or idle for one

Package
  make dist                  a tarball and a Debian package, for glibc 2.28 and later; tarballs of the client alone
  make test-dist             installs, upgrades and removes those packages in a container with systemd

Set up and clean (each target sets up what it needs; ORCH_INSTALL_PACKAGES=yes installs packages without asking)
  make setup                 what a build needs
  make setup-tests           also the test runner
  make setup-system          also the programs that tests work with
  make clean                 removes the target directory, with the tools in it
endef

help:
	@:$(info $(HELP))

# npm fetches the libraries of the web UI, and examples run Python as tasks.
setup:
	@.ci/setup

# setup-tests adds the test runner, setup-system also the programs that tests work with.
setup-tests setup-system:
	@.ci/setup $(@:setup-%=%)

check:
	@.ci/setup check
	cargo fmt --all --check
	cat tests/simulation/mutants/*.patch | git apply --check
	cargo build --locked
	ORCH_BIN=$(DEBUG_BIN) npm run --silent --prefix server/ui check
	cargo deny check --hide-inclusion-graph bans licenses sources
	cargo clippy --workspace --all-targets --locked -- -D warnings
# With --doc, cargo would also visit the libraries that say `doctest = false`.
	cargo test --doc --locked $$(cargo metadata --no-deps --format-version=1 | python3 -c 'import json, sys; \
	    print(*("-p" + p["name"] for p in json.load(sys.stdin)["packages"] if any(t["doctest"] for t in p["targets"])))')
# Only the SDK and its types are read as pages. All crates would take minutes. With orch-features, no dependency is compiled again.
	RUSTDOCFLAGS='-D warnings' cargo doc -p orch-api -p orch-model -p orch-features --no-deps --locked

# Apart from `check`: it fetches the database of RustSec, and its result changes without a commit.
advisories:
	@.ci/setup advisories
	cargo deny --locked check --hide-inclusion-graph advisories

doc: setup
# For each crate, rustdoc rewrites the search index of all that earlier runs have left.
	cargo clean --doc
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked

test: setup-tests
	cargo build --locked
	@ORCH_BIN=$(DEBUG_BIN) .ci/test basic

test-system: setup-system
	cargo build --locked
	@ORCH_BIN=$(DEBUG_BIN) .ci/test system

test-wasm-toolchains: setup-system
	@.ci/setup toolchains
	cargo build --locked
	ORCH_BIN=$(DEBUG_BIN) cargo nextest run --locked -p orch-tests --test toolchains --ignore-default-filter

# OpenBao takes 75 MB, so setup-system leaves it out.
test-kms: setup-system
	@.ci/setup kms
	PATH=$(TOOLS)/openbao/bin:$(TOOLS)/python/bin:$$PATH cargo nextest run --locked -p orch-kms --test real --ignore-default-filter
	cargo build --locked
	PATH=$(TOOLS)/openbao/bin:$$PATH ORCH_BIN=$(DEBUG_BIN) \
	    cargo nextest run --locked -p orch-tests --test e2e --ignore-default-filter needs_openbao

compare: setup-system
	@.ci/setup peers
	cargo build --locked
	ORCH_PEERS=$(TOOLS)/peers/bin ORCH_BIN=$(DEBUG_BIN) cargo nextest run --locked -p orch-tests --test e2e compare::

FOR ?= 1m
fuzz: setup
	FUZZ_FOR=$(FOR) cargo test --locked -p orch-tests --test fuzz -- --nocapture $(TARGET)

test-guest: setup-system
	@set -o pipefail; built=$$(cargo test --workspace --locked --test it --no-run --message-format=json-render-diagnostics \
	    | sed -nE '/(base\/host|drivers\/(supervisor|raw_exec|exec))\/tests\/it\/main.rs/s/.*"executable":"([^"]*)".*/\1/p') \
	    && tests/guest/run $$built
	cargo build --locked
	tests/guest/shares $(DEBUG_BIN)

test-reboot: setup
	cargo build --locked
	tests/guest/reboot $(DEBUG_BIN)
	tests/guest/systemd $(DEBUG_BIN)

# The tests are built first, because the engines bring a C library that the linker would use.
test-engines: setup-system
	cargo build --locked
	cargo nextest run --workspace --locked --no-run
	for store in classic containerd; do STORE=$$store ORCH_BIN=$(DEBUG_BIN) tests/engines/run \
	    cargo nextest run --workspace --locked --ignore-default-filter -E 'test(/(^|::)needs_docker::/)' || exit; done

MINUTES ?= 60
soak: setup-system
	cargo build --locked
	PATH=$(TOOLS)/python/bin:$$PATH tests/soak/run $(DEBUG_BIN) $(MINUTES)

test-faults: setup-system
	cargo build --locked
	tests/faults/table $(DEBUG_BIN) $(FAULT)

test-quiet: setup-system
	cargo build --locked
	tests/faults/run $(DEBUG_BIN) quiet $(MINUTES)

# ORCH_OLD=path names the binary of the last release. Without it, that is built.
test-upgrade: setup
	cargo build --locked
	tests/upgrade/run $(DEBUG_BIN)
	tests/upgrade/applications $(DEBUG_BIN)

# A release build, because the times that it prints are those that users see.
test-limits: setup
	cargo build --release --locked -p orch
	ORCH_BIN=$(RELEASE_BIN) cargo test --locked -p orch-tests --test limits -- --nocapture

dist:
	client=$$(packaging/build client) && wasm=$$(packaging/build client-wasm) && binary=$$(packaging/build) \
	    && packaging/package "$$binary" $(PACKAGES) --edition client "$$client" --edition client-wasm "$$wasm"

# Tests the packages that `make dist` or packaging/package has left there.
test-dist:
	@.ci/setup test-dist
	packaging/test $(PACKAGES)

weight: setup
	@.ci/weight build $(PROFILE)

# PARTS=server selects one of server, client and proxy.
cost: setup
	@.ci/setup cost
	cargo build --locked $(if $(filter release,$(PROFILE)),--release -p orch)
	ORCH_BIN=$(if $(filter release,$(PROFILE)),$(RELEASE_BIN),$(DEBUG_BIN)) ORCH_BESIDE=$(abspath $(BESIDE)) \
	    PATH=$(TOOLS)/valgrind/bin:$$PATH cargo bench --locked --profile dev -p orch-tests --bench cost -- $(PARTS)

# The other benchmarks take minutes, this one half an hour and more.
bench: setup-system
	@.ci/setup haproxy
	cargo build --release --locked -p orch
	ORCH_BIN=$(RELEASE_BIN) FAULTS=10 cargo bench --locked -p orch-tests

bench-mesh: setup-system
	@.ci/setup haproxy
	cargo build --release --locked -p orch
	ORCH_BIN=$(RELEASE_BIN) cargo bench --locked -p orch-tests --bench mesh

bench-wasm: setup-system
	@.ci/setup toolchains
	cargo build --release --locked -p orch
	ORCH_BIN=$(RELEASE_BIN) cargo bench --locked -p orch-tests --bench wasm

bench-nomad bench-queue bench-ui: setup-system
	@.ci/setup peers
	cargo build --release --locked -p orch
	ORCH_PEERS=$(TOOLS)/peers/bin ORCH_BIN=$(RELEASE_BIN) cargo bench --locked -p orch-tests --bench $(@:bench-%=%)

ui-long:
	UI_LOAD_SECONDS=600 $(MAKE) bench-ui

SEEDS ?= 200
simulate: setup
	ORCH_SIM_SEEDS=$(SEEDS) cargo test --locked --config tests/simulation/optimised.toml -p orch-simulation promises -- --nocapture

test-mutants: setup
	tests/simulation/mutants/run

chaos churn density: setup
	cargo build --release --locked -p orch
	ORCH_BIN=$(RELEASE_BIN) cargo bench --locked -p orch-tests --bench $@

# Memory is measured with the client of `make dist`.
edge: setup
	cargo build --release --locked -p orch
	client=$$(packaging/build client) && ulimit -n 20000 \
	    && ORCH_BIN=$(RELEASE_BIN) ORCH_CLIENT_BIN=$$client cargo bench --locked -p orch-tests --bench edge -- $(PARTS)

demo: setup
	@[ -x $(DEBUG_BIN) ] || echo 'The first build takes 10 to 20 minutes on two cores, and less on more.'
	cargo build --locked
	@.ci/demo start

demo-stop:
	@.ci/demo stop

clean:
	cargo clean
