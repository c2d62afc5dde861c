# shellcheck shell=bash
# Rust for the targets of cross.sh. All of them use the machine's own compiler, so they share build scripts and macros.

# Adds flags for the crates of the target. Cargo compiles build scripts and macros without them.
add_rust_flags() { # FLAG...
  local flag
  for flag; do
    CARGO_ENCODED_RUSTFLAGS+=${CARGO_ENCODED_RUSTFLAGS:+$'\x1f'}$flag
  done
  export CARGO_ENCODED_RUSTFLAGS
}

# Sets LLVM_PROFDATA to the program that reads and writes profiles. Their format depends on the compiler's version of LLVM.
use_llvm_profdata() {
  local version
  version=$(rustc -vV | sed -n 's/^LLVM version: //p')
  conda_environment "$BARQUE_TOOLCHAINS/llvm-tools-$version" "llvm-tools=${version%.*}"
  export LLVM_PROFDATA=$BARQUE_TOOLCHAINS/llvm-tools-$version/bin/llvm-profdata
}

# Provides the standard library of a target: from rustup, or else compiled from its sources.
use_rust() { # RUST_TARGET
  local version sysroot
  if has_standard_library "$1"; then return; fi
  version=$(rustc --version | cut -d' ' -f2)
  sysroot=$BARQUE_TOOLCHAINS/rust-std-$(rustc -vV | cksum | cut -d' ' -f1)-$1
  if [ ! -d "$sysroot" ]; then
    say "installing Rust's standard library for $1"
    if command -v rustup >/dev/null && rustup target add "$1" >&2 && has_standard_library "$1"; then return; fi
    say "rustup did not install it; compiling it from the sources of Rust $version"
    compile_standard_library "$1" "$version" "$sysroot"
  fi
  add_rust_flags "--sysroot=$sysroot"
}

has_standard_library() { # RUST_TARGET
  compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null
}

# Only this build needs unstable options. The profile `dist` is the one of Rust's own releases.
compile_standard_library() { # RUST_TARGET VERSION SYSROOT
  local sources=$BARQUE_TOOLCHAINS/rust-src-$2
  local draft=$3.part
  local libraries=$draft/sysroot/lib/rustlib/$1/lib
  conda_environment "$sources" --no-deps "rust-src=$2"
  # A shared library would need the target's linker, and no program uses it.
  sed -i 's/^crate-type = .*/crate-type = ["rlib"]/' "$sources/lib/rustlib/src/rust/library/std/Cargo.toml"
  rm -rf "$draft"
  (
    unset CARGO_ENCODED_RUSTFLAGS
    add_rust_flags -Zforce-unstable-if-unmarked -Cmetadata=sysroot --cap-lints=allow
    add_rust_flags "--remap-path-prefix=$sources/lib/rustlib/src/rust=/rustc"
    add_rust_flags "--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"
    RUSTC_BOOTSTRAP=1 RUSTC_WORKSPACE_WRAPPER='' cargo build --locked --profile dist --target "$1" --target-dir "$draft" \
      --manifest-path "$sources/lib/rustlib/src/rust/library/sysroot/Cargo.toml" --features backtrace
  )
  mkdir -p "$libraries"
  cp "$draft/$1"/dist/deps/*.{rlib,rmeta} "$libraries"
  mv -T "$draft/sysroot" "$3"
  rm -rf "$draft"
}
