#!/usr/bin/env bash
# Installs what `make up` and `make package` need and the machine lacks. Safe to repeat; prints nothing when nothing is missing.
#   install.sh build    what a build needs
#   install.sh up       kubectl, where none is on the PATH
#   install.sh engine   a Docker engine, installed and running
#   install.sh images   the packages for the images of the tutorial
#   install.sh package  what `make package` and `make release` need, but for the toolchains, which cross.sh installs
set -euo pipefail

RUST_MIN=1.100
BIN=${BARQUE_BIN:-$HOME/.cache/barque/bin}
HERE=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=config/build/install_functions.sh
. "$HERE/install_functions.sh"

# bindgen reads RocksDB's header through libclang, which needs its own headers (stddef.h and the like) beside it.
# libclang-cpp, which other packages bring, is another library.
has_libclang() {
  local library folder headers
  [ -n "${LIBCLANG_PATH:-}" ] && return 0
  for library in /usr/lib/llvm-*/lib/libclang{.so,.so.*,-[0-9]*.so,-[0-9]*.so.*} /usr/lib64/libclang.so*; do
    [ -e "$library" ] || continue
    folder=$(dirname "$library")
    for headers in "$folder"/clang /usr/lib/clang; do
      compgen -G "$headers/*/include/stddef.h" >/dev/null && return 0
    done
  done
  return 1
}

build_tools() {
  local version
  if ! version=$(cargo --version 2>/dev/null); then
    say "cargo is missing: install Rust $RUST_MIN or newer with rustup (https://rustup.rs), then repeat"
    exit 1
  fi
  version=$(printf '%s' "$version" | awk '{print $2}')
  if [ "$(printf '%s\n' "$RUST_MIN" "$version" | sort -V | head -n 1)" != "$RUST_MIN" ]; then
    say "cargo is $version, Rust $RUST_MIN or newer is needed: run 'rustup update', then repeat"
    exit 1
  fi
  for command in g++ make; do command -v "$command" >/dev/null || install g++ make; done
  command -v rsync >/dev/null || install rsync
  has_libclang || install libclang-dev
}

package_tools() {
  command -v dpkg-deb >/dev/null || install dpkg
  command -v rpmbuild >/dev/null || install rpm
  command -v python3 >/dev/null || install python3
  if ! python3 -c 'import tomllib' 2>/dev/null; then
    say "packages are made with Python 3.11 or newer: put such a python3 first on the PATH, then repeat"
    exit 1
  fi
  if ! command -v micromamba >/dev/null; then
    say "the compilers for portable programs come from conda-forge: install micromamba, then repeat"
    exit 1
  fi
}

up_tools() {
  # What the network of pods is made with.
  command -v ip >/dev/null || install iproute2
  command -v nft >/dev/null || install nftables
  command -v kubectl >/dev/null && return
  [ -x "$BIN/kubectl" ] && return
  if ( fetch_clients ); then
    mkdir -p "$BIN"
    ln -sfn "$CLIENTS/kubectl-1.37" "$BIN/kubectl"
  else
    say "there is no kubectl, and it could not be fetched: install it (https://kubernetes.io/docs/tasks/tools), 1.29 or newer"
  fi
}

case "${1:-}" in
  build) build_tools; "$HERE/rocksdb.sh" build ;;
  up) up_tools ;;
  engine) start_engine ;;
  images) image_tools ;;
  package) build_tools; package_tools ;;
  *) say "usage: install.sh build|up|engine|images|package"; exit 2 ;;
esac
