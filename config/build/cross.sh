#!/usr/bin/env bash
# Builds a program for a platform that Barque is released for. Installs the toolchain if it is missing.
#   cross.sh PLATFORM dev|release FILE        builds the program, and copies it to the file
#   cross.sh PLATFORM instrumented FILE       builds a release program that counts which of its code runs
#   cross.sh PLATFORM release FILE TRAINING   optimizes by such counts, which config/package/train.sh has written
#   cross.sh PLATFORM crates FILE             writes the tree of the crates that the build compiles for the platform
# The platforms of the whole program are linux-amd64 and linux-arm64. Those of the client are client-linux-amd64,
# client-linux-arm64, client-macos-amd64, client-macos-arm64 and client-windows-amd64.
set -euo pipefail

CHECKOUT=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=config/build/install_functions.sh
. "$CHECKOUT/config/build/install_functions.sh"
# shellcheck source=config/build/toolchains/rust.sh
. "$CHECKOUT/config/build/toolchains/rust.sh"

usage() {
  say "usage: cross.sh linux-ARCH|client-linux-ARCH|client-macos-ARCH|client-windows-amd64 dev|release|instrumented|crates FILE [TRAINING]"
  say "ARCH is amd64 or arm64"
  exit 2
}

[ $# -eq 3 ] || { [ $# -eq 4 ] && [ "$2" = release ]; } || usage
PLATFORM=$1
PROFILE=$2
OUT=$(realpath -m "$3")
TRAINING=${4:+$(realpath -e "$4")}
BUILD=${BARQUE_BUILD:-$HOME/.cache/barque/build}

case "${PLATFORM#client-}" in
  linux-amd64) SYSTEM=linux TARGET=x86_64-unknown-linux-gnu ;;
  linux-arm64) SYSTEM=linux TARGET=aarch64-unknown-linux-gnu ;;
  macos-amd64) SYSTEM=macos TARGET=x86_64-apple-darwin ;;
  macos-arm64) SYSTEM=macos TARGET=aarch64-apple-darwin ;;
  windows-amd64) SYSTEM=windows TARGET=x86_64-pc-windows-gnu ;;
  *) usage ;;
esac
case "$PLATFORM" in
  linux-*) PROGRAM=barque ;;
  client-*) PROGRAM=barque-client ;;
  *) usage ;;
esac

# Cargo chooses the features of dependencies by the packages that are named. With both named, the two Linux programs share
# every compiled crate.
PACKAGES=(--package client_program)
if [ "$SYSTEM" = linux ]; then PACKAGES+=(--package barque); fi
# With this feature the program can play a later release, which the tests of upgrades need.
if [ "$SYSTEM" = linux ] && [ "$PROFILE" = dev ]; then PACKAGES+=(--features barque/shared-build); fi

if [ "$PROFILE" = crates ]; then
  cd "$CHECKOUT"
  exec cargo tree --locked --target "$TARGET" "${PACKAGES[@]}" --edges normal,no-proc-macro --prefix depth --format ' {p}' >"$OUT"
fi

TARGET_DIR=$BUILD/target
# Builds with different flags would replace each other's compiled crates.
if [ "$PROFILE" = instrumented ]; then TARGET_DIR+=/instrumented; fi
case "$PROFILE" in
  dev) CARGO_PROFILE=dev BUILT=$TARGET_DIR/$TARGET/debug/$PROGRAM ;;
  # A training is keyed by symbol names, which contain a hash of the target and of Cargo's profile.
  release | instrumented) CARGO_PROFILE=release BUILT=$TARGET_DIR/$TARGET/release/$PROGRAM ;;
  *) usage ;;
esac
if [ "$SYSTEM" = windows ]; then BUILT+=.exe; fi

# Panic messages and assertions name source files. Of several prefixes that match, the compilers use the last.
hide_build_paths() {
  local variable=CFLAGS_${TARGET//-/_}
  local flags=${!variable:-}
  local mapping
  local mappings=(
    "$(rustc --print sysroot)=/rust" "${CARGO_HOME:-$HOME/.cargo}=/cargo" "$BARQUE_TOOLCHAINS=/toolchains" "$BUILD=/build"
  )
  for mapping in "${mappings[@]}"; do
    if [[ $mapping == *[[:space:]]* ]]; then
      say "failed to pass ${mapping%=*} to the C compiler: use a directory whose path has no space"
      exit 1
    fi
    add_rust_flags "--remap-path-prefix=$mapping"
    flags+=" -ffile-prefix-map=$mapping"
  done
  export "$variable=$flags"
}

# Prints a linker script that puts all functions which ran in the training side by side. The kernel maps a program in blocks
# of 64 KiB or more, so scattered among unused code they would keep half of the program resident.
function_order() {
  # With all patterns in one statement, the functions of each crate stay together.
  echo '.text : { *('
  # A private function's name follows its crate and a semicolon. Link-time optimization may add a suffix.
  "$LLVM_PROFDATA" show --covered "$TRAINING" | sed 's/.*;//; s/.*/.text.&*/' | sort --unique
  echo ') }'
}

# Settings for this machine, such as -Ctarget-cpu=native, must not reach a program for other machines.
unset CARGO_ENCODED_RUSTFLAGS RUSTFLAGS CFLAGS CXXFLAGS "${!CARGO_PROFILE_RELEASE_@}"

use_rust "$TARGET"
# shellcheck source=/dev/null
. "$CHECKOUT/config/build/toolchains/$SYSTEM.sh"
use_toolchain "$TARGET"
hide_build_paths
if [ "$PROFILE" = instrumented ]; then add_rust_flags -Cprofile-generate; fi
if [ "$PROGRAM" = barque ]; then "$CHECKOUT/config/build/rocksdb.sh" build "$LINUX_TOOLS"; fi

mkdir -p "$(dirname "$OUT")"
DRAFT=$OUT.part
ORDER=$OUT.order
trap 'rm -f "$DRAFT" "$ORDER"' EXIT
# The compiler reads copies at fixed paths, because another path in the flags would recompile every crate.
TRAINING_COPY=$BUILD/training.profdata
ORDER_COPY=$BUILD/function-order.ld
if [ -n "$TRAINING" ]; then
  use_llvm_profdata
  function_order >"$ORDER"
  add_rust_flags "-Cprofile-use=$TRAINING_COPY" "-Clink-arg=-Wl,--section-ordering-file=$ORDER_COPY"
fi
# The copies are made under the lock of the build tree, so that no other checkout replaces a file in between.
# shellcheck disable=SC2016 # the inner shell expands them
UNDER_LOCK='
  if [ -n "$TRAINING" ]; then
    rsync --checksum "$TRAINING" "$TRAINING_COPY"
    cp "$ORDER" "$ORDER_COPY"
  fi
  "$@"
  cp "$BUILT" "$DRAFT"'
export BUILT DRAFT ORDER ORDER_COPY TRAINING TRAINING_COPY
"$CHECKOUT/config/build/in_build_tree.sh" sh -ec "$UNDER_LOCK" sh \
  cargo build --locked --profile "$CARGO_PROFILE" --target "$TARGET" --target-dir "$TARGET_DIR" "${PACKAGES[@]}" --bin "$PROGRAM"

if [ "$SYSTEM" = linux ]; then
  if [[ $TARGET == aarch64-* ]]; then "$CHECKOUT/config/build/check_armv8.sh" "$LINUX_TOOLS-objdump" "$DRAFT"; fi
  "$LINUX_TOOLS-strip" "$DRAFT"
fi
mv "$DRAFT" "$OUT"
