# shellcheck shell=bash
# The C compiler and linker for the macOS clients: Zig, which has the headers and the symbols of libSystem, so that Apple's SDK
# is not needed. cargo-zigbuild translates the arguments of rustc and of build scripts for it. config/build/cross.sh sources
# this file.
#
# No framework can be linked this way. Zig signs a program for arm64 ad hoc, without which macOS does not start it.
# rustc warns that it cannot run xcrun to find the SDK, which is harmless.

ZIG_VERSION=0.15.2
ZIGBUILD_VERSION=0.24.1
# The oldest macOS that this version of Zig supports.
MACOS_VERSION=13.0

install_zig() { # FOLDER
  local folder=$1
  local draft=$folder.part
  [ ! -d "$folder" ] || return 0
  python3 -m pip --version >/dev/null 2>&1 || install python3-pip

  say "fetching Zig $ZIG_VERSION"
  rm -rf "$draft"
  python3 -m pip install -q --no-deps --no-compile --only-binary :all: --target "$draft" \
    "ziglang==$ZIG_VERSION" "cargo-zigbuild==$ZIGBUILD_VERSION" >&2
  mv -T "$draft" "$folder"
}

# Cargo takes a linker without arguments, so each tool needs a script.
write_zig_script() { # FILE ARGUMENTS
  # shellcheck disable=SC2016 # the script expands them
  printf '#!/bin/sh\nexec "$(dirname "$0")/cargo-zigbuild" zig %s "$@"\n' "$2" >"$1.part"
  chmod +x "$1.part"
  mv "$1.part" "$1"
}

use_toolchain() { # RUST_TARGET
  local suffix=${1//-/_}
  local zig_target=${1%%-*}-macos.$MACOS_VERSION-none
  local folder=$BARQUE_TOOLCHAINS/zig-$ZIG_VERSION-zigbuild-$ZIGBUILD_VERSION
  local compiler=$folder/bin/zigcc-$zig_target
  install_zig "$folder"
  write_zig_script "$compiler" "cc -- -target $zig_target -fno-sanitize=all"
  write_zig_script "$folder/bin/zigar" "ar --"

  export CARGO_ZIGBUILD_ZIG_COMMAND=$folder/ziglang/zig
  export CARGO_ZIGBUILD_CACHE_DIR=$folder/cache
  export ZIG_GLOBAL_CACHE_DIR=$folder/cache
  export ZIG_LOCAL_CACHE_DIR=$folder/cache
  export MACOSX_DEPLOYMENT_TARGET=$MACOS_VERSION
  export "CC_$suffix=$compiler"
  export "AR_$suffix=$folder/bin/zigar"
  export "CARGO_TARGET_${suffix^^}_LINKER=$compiler"
}
