# Every target installs what it needs; only Rust is required. See docs/internals/testing.md.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

DEMO_ARGS ?=
BENCH_ARGS ?=
STAGES ?= fast
ROUNDS ?= 20

.PHONY: help demo dist dist-docker test test-changed test-full check advisories fix bench chaos fuzz mutants

help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: ## start a local cluster, deploy an application and kill the leader; runs until Ctrl-C unless DEMO_ARGS=--exit
	@exec chaos/scripts/demo.sh $(DEMO_ARGS)

dist: ## build a Debian package and a tarball, with checksums, in target/dist (ARCH="amd64 arm64" selects architectures)
	@exec config/package/build.sh

dist-docker: ## the same in a container, for both architectures; works on macOS and needs only Docker
	@exec config/package/in-docker.sh

test: ## the gate for every change: lints, all tests, short drills and the README's commands (STAGES="clippy tests" selects stages)
	@exec chaos/scripts/test.sh $(STAGES)

test-changed: ## lint and test only the crates that differ from main (BASE=COMMIT compares with another)
	@exec chaos/scripts/test.sh format changed

test-full: ## the gate, then fresh seeds, rustdoc, the Raft simulation, the release build and every drill (needs root; RESUME=1 skips what has passed)
	@exec chaos/scripts/test.sh full

check: ## formatting, lints, proto checks and rustdoc
	@exec chaos/scripts/test.sh check

advisories: ## check the dependencies against the RustSec advisory database, which it downloads
	@exec chaos/scripts/test.sh advisories

fix: ## format the sources and apply clippy's automatic fixes
	@cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	@cargo fmt --all

bench: ## run the benchmarks (BENCH_ARGS=--help lists the options)
	@exec chaos/scripts/bench.sh $(BENCH_ARGS)

chaos: ## run the leader-kill, watch and agent drills with ROUNDS faults each
	@ROUNDS=$(ROUNDS) exec chaos/scripts/kill-leader.sh

fuzz: ## run the Raft simulation on random seeds until one fails or Ctrl-C
	@exec raft-tests/sim.sh many $$RANDOM$$RANDOM 1000000000 1000000000 2

mutants: ## check that the world simulator and the Raft simulation detect each known bug
	@src/testkit/mutants.sh
	@exec raft-tests/sim.sh bugs 2
