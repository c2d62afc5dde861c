#!/usr/bin/env bash
# Installs what tests and benchmarks need and the machine lacks. Safe to repeat; prints nothing when nothing is missing.
#   install.sh lint     linters: clippy, rustfmt, shellcheck, ruff, mypy
#   install.sh nextest  the test runner
#   install.sh test     what `make test` needs besides: a Docker engine, clients, images
#   install.sh test-full  the same, MinIO, Canaille, and a controller that is built with kube-rs
#   install.sh bench    etcd, Nomad and Kubernetes' control plane, for comparison, and a Docker engine
#   install.sh kubernetes  a real Kubernetes, for comparison
#   install.sh test-package  a Docker engine and what makes images of a new Debian
#   install.sh test-docker  Debian testing's Docker, unpacked, and a log collector
#   install.sh test-machines  what builds and runs Debian machines
#   install.sh test-platforms  the same, and what runs programs for other systems
#   install.sh test-stories  a Docker engine, kubectl and Traefik
set -euo pipefail

RUFF_VERSION=0.17.8
MYPY_VERSION=1.18.2
CANAILLE_VERSION=0.3.6
KUBERNETES_VERSION=1.34.3
NOMAD_VERSION=1.11.3
TRAEFIK_VERSION=3.7.1
CYCLONEDX_VERSION=11.14.0
MINIO_VERSION=2025.01.20.14.49.07
HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=config/build/install_functions.sh
. "$HERE/../../config/build/install_functions.sh"

# Lint and format are parts of Rust that a minimal installation leaves out.
rust_components() {
  if cargo fmt --version >/dev/null 2>&1 && cargo clippy --version >/dev/null 2>&1; then return; fi
  if command -v rustup >/dev/null; then
    say "installing rustfmt and clippy"
    rustup component add rustfmt clippy >&2 && return
  fi
  say "cargo fmt or cargo clippy is missing: install them (with rustup: rustup component add rustfmt clippy), then repeat"
  exit 1
}

# The Python client and kopf, in an environment of their own.
fetch_python() {
  local pins=$HERE/../api/clients/requirements.txt
  cmp -s "$pins" "$CLIENTS/python/requirements.txt" && return
  python3 -m ensurepip --version >/dev/null 2>&1 || install python3-venv
  say "fetching the Python client and kopf"
  local folder=$CLIENTS/python
  rm -rf "$folder"
  # The pins come last: with them it is complete.
  python3 -m venv "$folder" && "$folder/bin/python" -m pip install -q -r "$pins" && cp "$pins" "$folder/" && return
  rm -rf "$folder"
  return 1
}

# The sample controller, which has a lock file of its own.
build_controller() {
  local target=${CARGO_TARGET_DIR:-$HOME/.cache/barque/target}/controller
  cargo build -q --locked --target-dir "$target" --manifest-path "$HERE/../api/clients/controller/Cargo.toml" &&
    mkdir -p "$CLIENTS" && cp --remove-destination "$target/debug/ship-controller" "$CLIENTS/"
}

# PostgreSQL with all libraries that it names, theirs included; its compiler of queries (LLVM) would be most of it.
download_postgres() {
  local packages
  packages=$(apt-cache depends --recurse --no-recommends --no-suggests --no-conflicts --no-breaks --no-replaces --no-enhances postgresql |
    grep -E '^(lib|zlib|tzdata|postgresql-(client-)?[0-9]+$)' | grep -vE 'llvm|libz3|perl|debian|newt|slang|semanage|pam-modules' | sort -u) || return 1
  # shellcheck disable=SC2086 # one word for each package
  download $packages
}

# From Debian 13, whatever runs here: older ones are built without the discovery of Kubernetes.
download_prometheus() { unpack_from_debian trixie prometheus; }
download_promtool() { unpack_from_debian trixie promtool; }

# The engine that tests/tools/private_docker.sh runs.
download_docker() { unpack_from_debian testing docker.io containerd runc tini-static libc6; }

# A log collector with a Kubernetes source, and all that it depends on but the large client for AWS.
download_syslog_ng() {
  apt_for_suite testing install --download-only -y --no-install-recommends syslog-ng-mod-python syslog-ng-scl >/dev/null &&
    mv apt/*.deb . && rm -rf apt python3-boto*.deb
}

unpack_from_debian() { # SUITE PACKAGE...
  local package
  apt_for_suite "$1" download "${@:2}" || return 1
  for package in *.deb; do dpkg-deb -x "$package" . || return 1; done
  rm -r apt ./*.deb
}

# Runs apt-get as on a machine of this suite that has nothing installed. Its files are in ./apt.
apt_for_suite() { # SUITE ARGUMENT...
  local keys=/usr/share/keyrings/debian-archive-keyring.gpg options mirror
  mirror=$("$HERE/debian_mirror.sh") || return 1
  mkdir -p apt/lists/partial apt/partial
  touch apt/status
  echo "deb [signed-by=$keys] $mirror $1 main" >apt/sources
  options=(
    -o Dir::Etc::sourcelist="$PWD/apt/sources" -o Dir::Etc::sourceparts=- -o Dir::State::lists="$PWD/apt/lists"
    -o Dir::State::status="$PWD/apt/status" -o Dir::Cache::archives="$PWD/apt"
    -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= -o APT::Sandbox::User=root
    -o Acquire::Languages=none -o Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false
  )
  apt-get "${options[@]}" update -qq && apt-get "${options[@]}" -qq "${@:2}"
}

lint_tools() {
  rust_components
  command -v python3 >/dev/null || install python3
  if ! python3 -c 'import tomllib' 2>/dev/null; then
    say "the scripts that run the tests need Python 3.11 or newer: put such a python3 first on the PATH, then repeat"
    exit 1
  fi
  command -v shellcheck >/dev/null || install shellcheck
  python_tool ruff "$RUFF_VERSION"
  python_tool mypy "$MYPY_VERSION"
}

# A program from PyPI, in an environment of its own.
python_tool() { # NAME VERSION [EXTRAS]
  local folder=$CLIENTS/$1
  [ -x "$folder/bin/$1" ] && return
  python3 -m ensurepip --version >/dev/null 2>&1 || install python3-venv
  say "fetching $1"
  python3 -m venv "$folder" && "$folder/bin/python" -m pip install -q "$1${3:+[$3]}==$2" && return
  rm -rf "$folder"
  say "$1 could not be fetched"
  exit 1
}

# Kubernetes' programs, from conda-forge.
fetch_kubernetes() {
  local folder=$CLIENTS/kubernetes
  [ -x "$folder/bin/kubelet" ] && return
  command -v micromamba >/dev/null || { say "Kubernetes comes from conda-forge: install micromamba, then repeat"; return 1; }
  say "fetching Kubernetes $KUBERNETES_VERSION"
  micromamba create -y -q -p "$folder" -c conda-forge "kubernetes-server=$KUBERNETES_VERSION" >&2
}

fetch_traefik() { fetch_program traefik "$TRAEFIK_VERSION" traefik; }

download_glewlwyd() { download glewlwyd && dpkg-deb --raw-extract glewlwyd_*.deb . && rm glewlwyd_*.deb; }

# An OpenID provider. Only its libraries and its web app are installed: the package itself would start a service.
fetch_glewlwyd() {
  local package missing=()
  fetch_packages glewlwyd download_glewlwyd || return 1
  for package in $(grep '^Depends:' "$CLIENTS/glewlwyd/DEBIAN/control" | grep -oE ' z?lib[^ ,]+') glewlwyd-common; do
    has_package "$package" || missing+=("$package")
  done
  [ "${#missing[@]}" -eq 0 ] || install "${missing[@]}"
}

# An S3 server, and an independent reader of backups.
fetch_backup_tools() {
  need_package curl
  fetch_program seaweedfs 4.18 weed && fetch_program restic 0.18.1 restic
}

bench_tools() {
  local package
  for package in busybox-static etcd-server openssl time; do need_package "$package"; done
  fetch_backup_tools || say "SeaweedFS and restic could not be installed; the benchmark of backups needs them"
  fetch_program nomad "$NOMAD_VERSION" nomad || say "Nomad $NOMAD_VERSION could not be installed; the benchmarks run without it"
  start_engine
  fetch_kubernetes || say "Kubernetes $KUBERNETES_VERSION could not be installed; the benchmarks run without it"
}

# A real Kubernetes to compare with: its programs from conda-forge, the rest from Debian.
kubernetes_tools() {
  local package folder=$CLIENTS/kubernetes
  start_engine
  for package in busybox-static containernetworking-plugins etcd-server iproute2 iptables nftables openssl; do need_package "$package"; done
  need_package python3-grpcio
  command -v containerd >/dev/null || install containerd runc
  fetch_clients
  fetch_kubernetes || exit 1
  ln -sfn "$CLIENTS/kubectl-1.37" "$folder/bin/kubectl"
}

test_runner() {
  command -v python3 >/dev/null || install python3
  cargo nextest --version >/dev/null 2>&1 || { say "installing cargo-nextest"; cargo install --locked cargo-nextest; }
}

test_tools() {
  rust_components
  test_runner
  # For nm.
  need_package binutils
  need_package ca-certificates
  need_package curl
  need_package jq
  need_package openssl
  # Campaigns put each master into a network namespace and cut links with packet filters.
  command -v ip >/dev/null || install iproute2
  command -v nft >/dev/null || install nftables
  # Routers are tested with WireGuard in user space: not every kernel has it.
  command -v wg >/dev/null || install wireguard-tools
  command -v wireguard-go >/dev/null || install wireguard-go
  # Campaigns set the clock of each master by itself.
  ls /usr/lib/*/faketime/libfaketimeMT.so.1 >/dev/null 2>&1 || install libfaketime
  # Its files can be cloned at one instant, as a power cut leaves them.
  command -v mkfs.xfs >/dev/null || install xfsprogs
  # The dashboard is tested in a browser.
  command -v chromedriver >/dev/null || install chromium chromium-driver fonts-dejavu-core
  start_engine
  image_tools
  fetch_packages postgres download_postgres || lacking "the image with PostgreSQL cannot be made without its packages"
  fetch_traefik || lacking "Traefik could not be fetched; tests with it will say so"
  ( fetch_glewlwyd ) || lacking "Glewlwyd could not be fetched; tests with it will say so"
  fetch_backup_tools || lacking "SeaweedFS and restic could not be fetched; tests with them will say so"
  # The tests use the kubectl on the PATH besides, where there is one.
  ( fetch_clients ) || lacking "kubectl 1.32 and 1.37 and Helm could not be fetched; tests with them will say so"
  ( fetch_python ) || lacking "the Python client and kopf could not be fetched; tests with them will say so"
  ( fetch_packages prometheus download_prometheus ) || lacking "Prometheus could not be fetched; tests with it will say so"
  ( fetch_packages promtool download_promtool ) || lacking "promtool could not be fetched; tests with it will say so"
}

full_test_tools() {
  test_tools
  # For the device plugin of tests/kubelet.
  need_package python3-grpcio
  fetch_program minio-server "$MINIO_VERSION" minio || lacking "MinIO could not be fetched; tests with it will say so"
  ( python_tool canaille "$CANAILLE_VERSION" front,oidc ) || lacking "Canaille could not be fetched; tests with it will say so"
  ( build_controller ) || lacking "the controller with kube-rs could not be built; tests with it will say so"
}

private_docker_tools() {
  local package
  for package in busybox-static debian-archive-keyring e2fsprogs iproute2 iptables nftables; do need_package "$package"; done
  # For its client.
  command -v docker >/dev/null || install docker.io
  fetch_clients
  fetch_packages docker download_docker
  fetch_packages syslog-ng download_syslog_ng
}

# QEMU, Docker and kubectl are part of the machines' own root.
machine_tools() {
  local package
  for package in debian-archive-keyring dpkg-dev e2fsprogs iproute2 mmdebstrap mount openssh-client procps python3 util-linux xz-utils; do
    need_package "$package"
  done
  # The restore of a site: the host's engine builds its images.
  start_engine
  need_package busybox-static
  fetch_packages postgres download_postgres
  fetch_traefik
  fetch_backup_tools
  # Helm, for the year of operation.
  fetch_clients
}

# CycloneDX's own validator, for the SBOM.
fetch_cyclonedx() {
  local folder=$CLIENTS/cyclonedx
  [ -e "$folder/.complete" ] && return
  python3 -m ensurepip --version >/dev/null 2>&1 || install python3-venv
  say "fetching CycloneDX's validator"
  python3 -m venv --clear "$folder"
  "$folder/bin/python" -m pip install -q "cyclonedx-python-lib[json-validation]==$CYCLONEDX_VERSION"
  touch "$folder/.complete"
}

platform_tools() {
  fetch_cyclonedx
  machine_tools
  fetch_clients
  # The Windows client: Wine, a compiler for a library that Wine lacks, and an identity provider.
  local package
  for package in wine wine64 gcc-mingw-w64-x86-64-win32 curl openssl; do need_package "$package"; done
  fetch_glewlwyd
  need_package rpm
  # conda-forge's sysroots are the glibc of AlmaLinux. The other libraries are those of the same GCC release as RHEL's.
  conda_environment "$CLIENTS/rhel8" sysroot_linux-64=2.28 libgcc-ng=8.5 libstdcxx-ng=8.5
  conda_environment "$CLIENTS/rhel9" sysroot_linux-64=2.34 libgcc-ng=11.2 libstdcxx-ng=11.2
  conda_environment "$CLIENTS/rhel8-arm64" sysroot_linux-aarch64=2.28 libgcc-devel_linux-aarch64=14.3
}

story_tools() {
  local package
  for package in busybox-static e2fsprogs iproute2 nftables openssl; do need_package "$package"; done
  start_engine
  fetch_clients
  fetch_traefik
}

case "${1:-}" in
  lint) lint_tools ;;
  nextest) test_runner ;;
  test) test_tools ;;
  test-full) full_test_tools ;;
  bench) bench_tools ;;
  kubernetes) kubernetes_tools ;;
  test-package) start_engine; need_package debootstrap ;;
  test-docker) private_docker_tools ;;
  test-machines) machine_tools ;;
  test-platforms) platform_tools ;;
  test-stories) story_tools ;;
  *) say "usage: install.sh lint|nextest|test|test-full|bench|kubernetes|test-package|test-docker|test-machines|test-platforms|test-stories"; exit 2 ;;
esac
