# The commands of Barque. Each installs what is missing, builds, and does its job; each is safe to repeat.

# Everything is compiled in a copy of the checkout below this directory, so that all checkouts share one build safely.
override BARQUE_BUILD := $(abspath $(or $(BARQUE_BUILD),$(HOME)/.cache/barque/build))
export BARQUE_BUILD
IN_TREE := config/build/in_build_tree.sh
TARGET := $(BARQUE_BUILD)/target
# RocksDB, built once for each version, whatever the profile or the directory: see config/build/rocksdb.sh.
ifndef ROCKSDB_LIB_DIR
export ROCKSDB_LIB_DIR := $(shell config/build/rocksdb.sh folder)
endif
export ROCKSDB_STATIC ?= 1
# Where `make env` finds barque, and kubectl where the machine has none.
override BARQUE_BIN := $(abspath $(or $(BARQUE_BIN),$(HOME)/.cache/barque/bin))
export BARQUE_BIN
BARQUE := $(BARQUE_BIN)/barque
CLIENTS := $(abspath $(or $(BARQUE_CLIENTS),$(HOME)/.cache/barque/clients))
override BARQUE_CLIENTS := $(CLIENTS)
export BARQUE_CLIENTS
INSTALL := config/build/install.sh
INSTALL_FOR_TESTS := tests/tools/install.sh
DIR ?= .barque
MASTERS ?= 3
NODES ?= 3
NEXTEST := tests/tools/isolated.sh cargo nextest run --locked --config-file tests/nextest.toml
# The programs of earlier releases are not part of a checkout. They are used if they are beside it, or where BARQUE_RELEASED says.
override BARQUE_RELEASED := $(abspath $(or $(BARQUE_RELEASED),$(wildcard ../shared/released)))
ifdef BARQUE_RELEASED
export BARQUE_RELEASED
endif
# What `make check` and `make stress` can select: the tests that need neither an engine of their own nor a missing release.
RUNNABLE := $(if $(BARQUE_RELEASED),all(),not test(/^releases::mixed::/)) and not test(/^containers::private_engine::/)

.PHONY: up down env build images docs reference test test-full lint check stress fuzz simulate chaos bench differential
.PHONY: package release test-docker test-package test-platforms test-machines test-drbd test-replicas test-stories fields
# The targets that install tools would compete for the lock of apt.
.NOTPARALLEL:

up: build tools-up
	$(BARQUE) up --dir $(DIR) --masters $(MASTERS) --nodes $(NODES) --detach
	@printf '  To have barque and kubectl on the PATH of this shell, and kubectl pointed to this cluster:\n\n'
	@printf '  eval "$$(make env%s)"\n\n' '$(if $(filter-out .barque,$(DIR)), DIR=$(DIR))'

down: $(if $(wildcard $(BARQUE)),,build)
	$(BARQUE) down --dir $(DIR)

env:
	@printf 'export PATH="%s:$$PATH" KUBECONFIG="%s/kubeconfig"\n' '$(BARQUE_BIN)' '$(abspath $(DIR))'

# A copy, so that the builds of tests and of other checkouts leave the program of a running cluster alone.
build: tools-build
	@mkdir -p $(BARQUE_BIN)
	$(IN_TREE) sh -c 'cargo build --locked --bin barque --features shared-build && rsync -t $(TARGET)/debug/barque $(BARQUE)'

# The images that config/web.yaml names, made of Debian's packages and loaded into the local engine.
images: tools-images
	config/build/images.sh busybox nginx

# The manual as web pages. The packages contain it too.
docs:
	config/manual/build.sh $(BARQUE_BUILD)/manual
	@echo 'Open $(BARQUE_BUILD)/manual/index.html in a browser.'

# Regenerates commands.md, configuration.md and compatibility.md in docs/reference/ from the code.
reference: tools-build tools-nextest
	BARQUE_WRITE_DOCUMENTS=1 $(IN_TREE) sh -c '$(NEXTEST) --workspace reference:: behaviours::document:: && \
		cp $(addprefix docs/reference/,commands.md configuration.md compatibility.md) "$(CURDIR)/docs/reference/"'

LINTS := tidy scripts clippy
FULL_LINTS := $(LINTS) rustdoc
# Runs phases, and ends with the time of each phase and each feature, and with the slowest and the failed tests.
RUN_PHASES := $(IN_TREE) tests/tools/timings.py --reports $(BARQUE_BUILD)/reports

# With CI=true, Cargo would ignore the profile's `incremental`, and so compile the workspace a second time.
test test-full test-docker: export CARGO_INCREMENTAL := 1
differential-%: export CARGO_INCREMENTAL := 1

# What CI runs: the linters, and the tests that tests/tiers.toml puts into the default tier.
test: tools-build tools-lint
	@$(RUN_PHASES) --budget tools $(LINTS) build tests

# All linters and the tests of both tiers. FEATURE=name runs only the tests of one feature of tests/tiers.toml.
# As in CI, a test fails if the machine lacks what it needs.
test-full: export CI := true
test-full: tools-build tools-lint tools-nextest
	@tests/tools/tiers.py --feature '$(FEATURE)' --dry-run
	@$(RUN_PHASES) full-tools $(if $(FEATURE),,$(FULL_LINTS)) full-build full-tests

lint: tools-build tools-lint
	@$(IN_TREE) tests/tools/timings.py $(FULL_LINTS)

# The phases of `make test` and `make test-full`, which run them in the build tree.
phase-tools: tools-test

phase-full-tools: tools-test-full tools-test-docker

phase-tidy:
	cargo fmt --all --check
	cargo test --locked --quiet --package tidy

MYPY := $(CLIENTS)/mypy/bin/mypy --strict --cache-dir $(BARQUE_BUILD)/mypy
phase-scripts:
	shellcheck --severity=warning $$(find . -name '*.sh') .ci/run
	$(CLIENTS)/ruff/bin/ruff check . && $(CLIENTS)/ruff/bin/ruff format --check --line-length 120 .
	$(MYPY)/tests $(addprefix tests/tools/,check.py stress.py tiers.py timings.py) config/build/*.py \
		tests/cluster/setup/*.py tests/kubelet/*.py tests/kubelet/scenarios/*.py
	$(MYPY)/package config/package/*.py tests/package/*.py
	$(MYPY)/control_plane tests/control_plane
	$(MYPY)/machines tests/machines
	MYPYPATH=tests/machines $(MYPY)/platforms tests/platforms
	$(MYPY)/stories tests/stories
	$(MYPY)/login tests/harness/login

phase-clippy:
	cargo clippy --locked --workspace --all-targets -- -D warnings -D clippy::large_futures

phase-rustdoc:
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps --features shared-build

# The benchmarks and the master with planted faults are built only for the full tier.
DEFAULT_PACKAGES := --workspace --exclude bench --exclude flawed
TIERS := tests/tools/tiers.py --reports $(BARQUE_BUILD)/reports

phase-build:
	cargo build --locked $(DEFAULT_PACKAGES) --all-targets

phase-full-build:
	cargo build --locked --workspace --all-targets

phase-tests:
	@$(TIERS) -- $(DEFAULT_PACKAGES)

phase-full-tests:
	@$(TIERS) --full --feature '$(FEATURE)' -- --workspace

# Some tests: FILTER=name selects by a part of the name, CRATE=objects by crate or by test program (api, cluster, docker).
check: tools-build tools-nextest
	@$(IN_TREE) tests/tools/check.py --crate '$(CRATE)' --filter '$(FILTER)' -- $(NEXTEST) -E '$(RUNNABLE)'

# The tests that were added or touched since BASE (default: where this branch left main), TIMES times on loaded cores.
stress: tools-build
	$(IN_TREE) sh -c 'make tools-test-full phase-full-build && tests/tools/stress.py --checkout "$(CURDIR)" --among "$(RUNNABLE)" \
		$(if $(BASE),--base "$(BASE)") -- $(NEXTEST) --workspace --no-tests=warn --stress-count $(or $(TIMES),20)'

# Searches for input that breaks a decoder of untrusted bytes: seconds for each; FUZZ="600 protobuf spdy" takes ten minutes for two of them.
fuzz: tools-build
	$(IN_TREE) chaos/fuzz/fuzz.sh $(or $(FUZZ),60)

# Masters under virtual time and seeded faults: see docs/internals/simulator.md. SCOPE=control adds the control plane to the log, MINUTES=60 searches
# for longer, OPTIMIZED=1 faster after a longer build, SEED=7, SEED=c7 or PLAN=file replays, and PLANTED=1 or PLANTED=name checks
# that planted bugs are found. SCOPE=probes, backups, clones, replicas, images, maintenance or views runs that protocol instead.
SIMULATOR := cargo build --locked --package barque --package simulator --features barque/shared-build --bin simulator \
	$(if $(OPTIMIZED),--config chaos/simulator/optimized.toml)
REPLAY := $(or $(SEED),$(abspath $(PLAN)))
simulate: tools-build
ifdef PLANTED
	$(IN_TREE) chaos/simulator/planted.sh '$(filter-out 1,$(PLANTED))' $(SIMULATOR)
else ifneq ($(filter probes backups clones replicas images maintenance views,$(SCOPE)),)
	$(IN_TREE) sh -c '$(SIMULATOR) && exec "$$0" "$$@"' $(TARGET)/debug/simulator $(SCOPE) $(if $(SEED),--from $(SEED) --seeds 1)
else
	$(IN_TREE) sh -c '$(SIMULATOR) && exec "$$0" "$$@"' $(TARGET)/debug/simulator \
		$(if $(REPLAY),$(if $(SHRINK),shrink,replay --trace $(or $(TRACE),events)) '$(REPLAY)',search --scope $(or $(SCOPE),log) --minutes $(or $(MINUTES),5))
endif

# `make chaos`, `test-machines` and `test-package` run the development build, which `make up` and `make test` share.
# With RELEASE=1 they and `make bench` run the program that people install, which limits on time and memory are meant for.
PROGRAMS := --locked --package barque --package chaos --package flawed --package bench
ifneq ($(and $(filter command,$(origin RELEASE)),$(filter-out 0 1,$(RELEASE))),)
$(error RELEASE=$(RELEASE) is not understood: use RELEASE=1 for the release program, or omit it)
endif
# BENCH=regression compares with the program of the last release, so it measures the release program unless RELEASE=0.
LAST_RELEASE := 413af1b
ifeq ($(firstword $(BENCH)),regression)
RELEASE := 1
ifeq ($(findstring --beside,$(BENCH)),)
override BENCH += --beside $(or $(BARQUE_RELEASED),$(error set BARQUE_RELEASED, or use BENCH="regression --beside PROGRAM"))/$(LAST_RELEASE)/barque.xz
endif
endif
ifeq ($(RELEASE),1)
# Only the tools are built here. `barque` comes from its package, because Cargo alone builds it without a training.
BUILD_TESTED := cargo build --release $(PROGRAMS)
TESTED := $(TARGET)/release
BUILD_MEASURED := $(BUILD_TESTED)
MEASURED := $(TESTED)
chaos bench: tools-package
WITH_PROGRAM = $(WITH_PACKAGES) dpkg-deb --extract "$$packages"/*.deb "$$packages" && BARQUE_PROGRAM=$$packages/usr/bin/barque
else
BUILD_TESTED := cargo build $(PROGRAMS) --bin barque --features barque/shared-build
TESTED := $(TARGET)/debug
BUILD_MEASURED := cargo build --profile profiling $(PROGRAMS) --bin barque
MEASURED := $(TARGET)/profiling
# Published figures come from the release program only.
bench: export BARQUE_BENCH_OUT := $(BARQUE_BUILD)/plots
# The packages of the development build are compressed quickly.
test-package: export BARQUE_PACKAGE_FAST := 1
test-machines: export BARQUE_PACKAGE_FAST := deb
endif

# Ends a script of `sh -c`: runs the arguments after the script in the checkout.
# So a program is used under the lock of its build, and no other checkout replaces it.
IN_CHECKOUT := cd "$(CURDIR)" && exec "$$0" "$$@"
chaos: tools-build $(if $(filter year,$(firstword $(CHAOS))),tools-test-machines,tools-test)
	$(if $(filter 1,$(RELEASE)),,@echo 'chaos: this is the development build; limits on time and memory are meant for RELEASE=1.')
	$(WITH_PROGRAM) $(IN_TREE) sh -c '$(BUILD_TESTED) --bin chaos --bin flawed && $(IN_CHECKOUT)' $(TESTED)/chaos $(CHAOS)

# Barque beside Kubernetes and etcd; RELEASE=1 writes docs/plots. BENCH=scale, rollout, network and more: see docs/internals/benchmarks.md.
bench: tools-build tools-bench
	$(WITH_PROGRAM) $(IN_TREE) sh -c '$(BUILD_MEASURED) --bin bench && $(IN_CHECKOUT)' $(MEASURED)/bench $(BENCH)

# The same cases on a real Kubernetes and on Barque, as root: see docs/internals/differential.md. SUITES=writes, SEEDS=1000-1499 and
# SCENARIOS=hooks select; RECORD=1 rewrites the answers that `make test-full` uses.
SEEDED_SUITES := scheduler writes controllers
SUITES ?= $(if $(SCENARIOS),kubelet,$(if $(KINDS),fields,$(SEEDED_SUITES) $(if $(SEEDS),,fields tokens kubelet)))
differential: $(addprefix differential-,$(SUITES))

ANSWERS_DIR := $(if $(RECORD),$(CURDIR)/tests/control_plane/answers,$(BARQUE_BUILD)/answers)
$(addprefix differential-,$(SEEDED_SUITES) fields): differential-%: tools-build tools-kubernetes tools-nextest
	$(if $(and $(RECORD),$(SEEDS)),$(error RECORD=1 records the seeds that the tests use: omit SEEDS))
	cd tests/control_plane && ANSWERS=$(ANSWERS_DIR) PATH="$(CLIENTS)/kubernetes/bin:$$PATH" \
		./kubernetes.sh $(CLIENTS)/kubernetes/bin $* python3 -B -m $* kubernetes
	CI=true ANSWERS=$(ANSWERS_DIR) $(IN_TREE) $(NEXTEST) --package barque --no-capture \
		$(if $(filter scheduler,$*),--package scheduler --lib differential,--test api control_plane::$*)

differential-tokens: tools-build tools-kubernetes tools-nextest
	cd tests/control_plane && ANSWERS=$(ANSWERS_DIR) PATH="$(CLIENTS)/kubernetes/bin:$$PATH" \
		./kubernetes.sh $(CLIENTS)/kubernetes/bin tokens python3 -B -m tokens
	CI=true ANSWERS=$(ANSWERS_DIR) $(IN_TREE) $(NEXTEST) --package barque --package oidc --lib differential

differential-kubelet: tools-build tools-kubernetes tools-nextest
	tests/kubelet/images.sh $(CLIENTS)/kubernetes/images.tar
	PATH="$(CLIENTS)/kubernetes/bin:$$PATH" tests/kubelet/kubernetes.sh $(CLIENTS)/kubernetes/bin $(CLIENTS)/kubernetes/images.tar \
		python3 -B tests/kubelet/run.py kubernetes '$(SCENARIOS)' $(if $(RECORD),--record)
	CI=true SCENARIOS='$(SCENARIOS)' $(IN_TREE) $(NEXTEST) --workspace --test docker --no-capture kubelet::

# Debian testing's Docker with both image stores, as root: the runtime's contract, node pressure, images, runtime handlers and a log
# collector. STORES=containerd and FILTER=name select.
ON_PRIVATE_DOCKER := (package(runtime) & test(/^contract::(on_docker|real)::/)) | test(/^containers::(pressure|private_engine)::/)
test-docker: tools-build tools-nextest tools-test-docker
	CI=true $(IN_TREE) sh -c 'make phase-build && cargo fetch --locked || exit; for store in $(or $(STORES),classic containerd); do \
		tests/tools/private_docker.sh $$store $(NEXTEST) --offline $(DEFAULT_PACKAGES) --test-threads 1 -E "$(ON_PRIVATE_DOCKER)" $(FILTER) || \
		failed=1; done; exit $${failed:-0}'

# What people install: a .deb, an .rpm and a tarball of the portable program, for this machine's architecture or for ARCH=arm64 or amd64.
MAKE_RELEASE := config/package/release.py
package: tools-package
	@$(MAKE_RELEASE) --packages-for '$(or $(ARCH),host)' '$(or $(OUT),$(TARGET)/package)'

# The packages of both architectures, the clients, licenses, an SBOM and checksums. After an interruption it continues.
release: tools-package
	@$(MAKE_RELEASE) '$(or $(OUT),$(BARQUE_BUILD)/release)'

# Tests get packages of their own, in $$packages: another make could replace the shared ones while they run.
WITH_FOLDER := packages=$$(mktemp -d) && trap 'rm -rf "$$packages"' EXIT && trap 'exit 130' INT TERM HUP &&
ifeq ($(RELEASE),1)
test-package test-machines: tools-package
WITH_PACKAGES := $(WITH_FOLDER) $(MAKE_RELEASE) --packages-for host "$$packages" &&
else
# The development build comes from this machine's own toolchain, so it is not checked for portability.
WITH_PACKAGES := $(WITH_FOLDER) \
	$(IN_TREE) sh -c '$(BUILD_TESTED) && $(IN_CHECKOUT)' config/package/build.sh --native $(TESTED)/barque "$$packages" &&
endif

# The files of `make release` on other platforms, as root. Without RELEASE=1 they contain development builds. CASES selects.
test-platforms: tools-package tools-test-platforms
	@tests/platforms/run.py --list --cases '$(CASES)' >/dev/null
	@$(WITH_FOLDER) $(MAKE_RELEASE) $(if $(filter 1,$(RELEASE)),,--profile dev) "$$packages" && \
		tests/package/check_release.py "$$packages" && tests/platforms/run.py --cases '$(CASES)' "$$packages"

# The packages on machines without a checkout: clean Debians in containers, with systemd.
test-package: tools-build tools-test-package
	@$(WITH_PACKAGES) tests/package/test.sh "$$packages"

# The package on Debian 13 machines, as root: installation, restarts, reboots, power cuts, upgrades. CASES="reboot leave" selects.
test-machines: tools-build tools-test-machines
	@$(WITH_PACKAGES) tests/machines/run.py --cases '$(CASES)' "$$packages"/barque_*.deb

# The scenarios of the simulator's model of DRBD on two guests with a real kernel, as root. CASES="paused" selects.
test-drbd: tools-test-machines
	tests/machines/drbd.py $(CASES)

# Replicated volumes with agents, Docker and DRBD in two guests, as root. CASES="postgresql" selects.
test-replicas:
	@$(MAKE) --no-print-directory test-machines CASES='$(or $(CASES),replica_)'

# Grades `barque why` on failures from public reports, as root. STORIES="claim- probe-" selects.
test-stories: build tools-test-stories
	tests/tools/isolated.sh python3 -B tests/stories/run.py --kubectl $(CLIENTS)/kubectl-1.37 --answers $(BARQUE_BUILD)/stories.txt \
		$(BARQUE) $(STORIES)

$(addprefix tools-,build up images package): tools-%:
	@$(INSTALL) $*

tools-%:
	@$(INSTALL_FOR_TESTS) $*

# Writes the table of fields, src/model/objects/fields.tsv, from Kubernetes' type definitions and prints what changed: for a new API level,
# with FROM=FOLDER, below which are the repositories api, apimachinery, apiextensions-apiserver and kube-aggregator of k8s.io.
fields:
	@tests/tools/fields/main.py "$(or $(FROM),$(error name the folder with the type definitions: make fields FROM=FOLDER))"
