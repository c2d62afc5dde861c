# shellcheck shell=bash
# The C and C++ toolchain of the portable Linux programs: conda-forge's GCC, with the glibc of RHEL 8.
# A distribution's own compiler would link against that distribution's glibc, and its libstdc++.a calls newer functions too.

GCC_VERSION=14.3
GLIBC_VERSION=2.28

# Sets LINUX_TOOLCHAIN to the toolchain's directory.
install_linux_toolchain() { # x86_64|aarch64
  local platform=linux-${1/x86_64/64}
  local specs
  LINUX_TOOLCHAIN=$BARQUE_TOOLCHAINS/gcc-$GCC_VERSION-glibc-$GLIBC_VERSION-$1
  # The linker has `--section-ordering-file` since 2.44.
  conda_environment "$LINUX_TOOLCHAIN" "gxx_impl_$platform=$GCC_VERSION" "sysroot_$platform=$GLIBC_VERSION" \
    "binutils_impl_$platform>=2.44"
  # This GCC gives every program an RPATH into its own directory.
  for specs in "$LINUX_TOOLCHAIN"/lib/gcc/*/*/specs; do
    if grep -qs -e -rpath "$specs"; then sed -i 's/%{!static:-rpath [^}]*}//' "$specs"; fi
  done
}

# Also sets LINUX_TOOLS to the common beginning of the paths of gcc, strip and the other tools.
use_toolchain() { # RUST_TARGET
  local machine=${1%%-*}
  local suffix=${1//-/_}
  install_linux_toolchain "$machine"
  local tools=$LINUX_TOOLCHAIN/bin/$machine-conda-linux-gnu

  export "CC_$suffix=$tools-gcc" "CXX_$suffix=$tools-g++" "AR_$suffix=$tools-ar"
  export "BINDGEN_EXTRA_CLANG_ARGS_$suffix=--sysroot=$LINUX_TOOLCHAIN/$machine-conda-linux-gnu/sysroot"
  # Cargo's own setting for the linker would also apply to build scripts, and they would be compiled once more.
  add_rust_flags "-Clinker=$tools-gcc"
  # check_armv8.sh needs the names of functions. cross.sh strips the program afterwards.
  add_rust_flags -Cstrip=debuginfo
  if [ "$machine" = aarch64 ]; then
    # Kernels for arm64 have pages of 4, 16 or 64 KiB.
    add_rust_flags -Clink-arg=-Wl,-z,max-page-size=65536
  fi

  # The clients get this too, because they share their compiled crates with the whole program.
  ROCKSDB_LIB_DIR=$("$CHECKOUT/config/build/rocksdb.sh" folder "$tools")
  export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
  export LINUX_TOOLS=$tools
}
