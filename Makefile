# The commands of Barque. Each installs what is missing, builds, and does its job; each is safe to repeat.

# One target folder outside the checkout, so that a clean checkout does not pay for RocksDB again.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/barque/target
# RocksDB, built once for each version, whatever the profile or the folder: see tests/tools/rocksdb.sh.
ifndef ROCKSDB_LIB_DIR
export ROCKSDB_LIB_DIR := $(shell tests/tools/rocksdb.sh folder)
endif
export ROCKSDB_STATIC ?= 1
# Where `make env` finds barque, and kubectl where the machine has none.
export BARQUE_BIN ?= $(HOME)/.cache/barque/bin
BARQUE := $(CARGO_TARGET_DIR)/debug/barque
CLIENTS := $(or $(BARQUE_CLIENTS),$(HOME)/.cache/barque/clients)
RUFF := $(CLIENTS)/ruff/bin/ruff
DIR ?= .barque
MASTERS ?= 3
NODES ?= 3
# The programs of earlier releases are not part of a checkout. Without them their tests are reported as skipped, not as passed.
RELEASED_TESTS := test(=a_cluster_of_release_8ca99da_is_upgraded_under_load_and_can_go_back) \
	| test(=masters_and_agents_of_release_ea3a773_lead_follow_and_join_beside_new_ones)
RUNNABLE := $(if $(BARQUE_RELEASED),all(),not ($(RELEASED_TESTS)))

.PHONY: up down env images test stress lint check fuzz chaos bench build tools-build tools-up tools-images tools-lint tools-test tools-bench

up: build tools-up
	$(BARQUE) up --dir $(DIR) --masters $(MASTERS) --nodes $(NODES) --detach
	@printf '  To have barque and kubectl on the PATH of this shell, and kubectl pointed to this cluster:\n\n'
	@printf '  eval "$$(make env%s)"\n\n' '$(if $(filter-out .barque,$(DIR)), DIR=$(DIR))'

down: build
	$(BARQUE) down --dir $(DIR)

env:
	@printf 'export PATH="%s:$$PATH" KUBECONFIG="%s/kubeconfig"\n' '$(BARQUE_BIN)' '$(abspath $(DIR))'

build: tools-build
	cargo build --locked --bin barque --features shared-build
	@mkdir -p $(BARQUE_BIN) && ln -sfn $(BARQUE) $(BARQUE_BIN)/barque

# The images that config/web.yaml names, made of Debian's packages and loaded into the local engine.
images: tools-images
	tests/tools/images.sh busybox nginx

# Regenerates docs/commands.md and docs/configuration.md from the code.
.PHONY: reference
reference: tools-build
	BARQUE_WRITE_DOCUMENTS=1 cargo test --locked --features barque/shared-build -p barque -p cli --lib reference::

test: tools-build tools-test lint
	cargo build --locked --workspace --all-targets
	$(if $(BARQUE_RELEASED),,@echo 'Skipping the tests beside earlier releases: BARQUE_RELEASED is not set.')
	cargo nextest run --locked --workspace --config-file tests/nextest.toml -E '$(RUNNABLE)'

# The tests that were added or touched since BASE (default: where this branch left main), TIMES times on loaded cores.
stress: tools-build tools-test
	tests/tools/stress.py --times $(or $(TIMES),20) --among '$(RUNNABLE)' $(if $(BASE),--base '$(BASE)')

# What is said about the code without running it.
lint: tools-build tools-lint
	cargo fmt --all --check
	shellcheck --severity=warning $$(git ls-files '*.sh') .ci/run
	$(RUFF) check . && $(RUFF) format --check --line-length 120 .
	$(CLIENTS)/mypy/bin/mypy --strict --cache-dir /dev/null tests/tools/stress.py tests/cluster/setup/*.py tests/kubelet/*.py tests/kubelet/scenarios/*.py
	$(CLIENTS)/mypy/bin/mypy --strict --cache-dir /dev/null tests/machines
	cargo clippy --locked --workspace --all-targets -- -D warnings -D clippy::large_futures
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps

# The tests of one crate, with the libraries as all tests have them: CRATE=objects, and FILTER="a name" for some of them.
check: tools-build
	cargo test --locked -p $(or $(CRATE),$(error name a crate: make check CRATE=objects)) -p barque --features barque/shared-build --lib $(FILTER)

# Searches for input that breaks a decoder of untrusted bytes: seconds for each; FUZZ="600 protobuf spdy" takes ten minutes for two of them.
fuzz: tools-build
	chaos/fuzz/fuzz.sh $(or $(FUZZ),60)

# What is measured is the program that people install.
RELEASE := cargo build --locked --release --package barque --package chaos --package bench
chaos: tools-build tools-test
	$(RELEASE) --bins
	$(CARGO_TARGET_DIR)/release/chaos $(CHAOS)

# Barque beside Kubernetes and etcd; writes docs/plots. BENCH=scale, rollout, network, volumes and more: see docs/benchmarks.md.
bench: tools-build tools-bench
	$(RELEASE) --bins
	$(CARGO_TARGET_DIR)/release/bench $(BENCH)

# The scenarios of tests/kubelet on a real Kubernetes and on Barque, as root. SCENARIOS=hooks selects; RECORD=1 rewrites the answers.
.PHONY: differential
differential: tools-build
	@tests/tools/install.sh kubernetes
	tests/kubelet/images.sh $(CLIENTS)/kubernetes/images.tar
	PATH="$(CLIENTS)/kubernetes/bin:$$PATH" tests/kubelet/kubernetes.sh $(CLIENTS)/kubernetes/bin $(CLIENTS)/kubernetes/images.tar \
		python3 -B tests/kubelet/run.py kubernetes '$(SCENARIOS)' $(if $(RECORD),--record)
	CI=true SCENARIOS='$(SCENARIOS)' cargo test --locked --features shared-build --test docker kubelet:: -- --nocapture

# What people install, for Debian and as a tarball; the optimized program takes a while.
.PHONY: package test-package
package: tools-build
	@tests/tools/install.sh package
	$(RELEASE) --bin barque
	@tests/package/build.sh $(CARGO_TARGET_DIR)/release/barque $(CARGO_TARGET_DIR)/package

# The packages on machines without a checkout: clean Debians in containers, with systemd.
test-package: package
	@tests/tools/install.sh test-package
	@tests/package/test.sh $(CARGO_TARGET_DIR)/package

# The package on Debian 13 machines, as root: installation, restarts, reboots, power cuts, upgrades. CASES="reboot leave" selects.
.PHONY: test-machines
test-machines: package
	@tests/tools/install.sh test-machines
	tests/machines/run.py --cases '$(CASES)' $(CARGO_TARGET_DIR)/package/barque_*.deb

tools-build:
	@tests/tools/install.sh build

tools-up:
	@tests/tools/install.sh up

tools-images:
	@tests/tools/install.sh images

tools-lint:
	@tests/tools/install.sh lint

tools-test:
	@tests/tools/install.sh test

tools-bench:
	@tests/tools/install.sh bench

# Writes the table of fields, src/model/objects/fields.tsv, from Kubernetes' type definitions and prints what changed: for a new API level,
# with FROM=FOLDER, below which are the repositories api, apimachinery, apiextensions-apiserver and kube-aggregator of k8s.io.
.PHONY: fields
fields:
	@tests/tools/fields/main.py "$(or $(FROM),$(error name the folder with the type definitions: make fields FROM=FOLDER))"
