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
  LLVM_PROFDATA=$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata
  export LLVM_PROFDATA
  if [ -x "$LLVM_PROFDATA" ]; then return; fi
  say "installing Rust's LLVM tools"
  if ! rustup component add llvm-tools >&2 || [ ! -x "$LLVM_PROFDATA" ]; then
    say "failed to install $LLVM_PROFDATA: use a Rust that rustup has installed, and run 'rustup component add llvm-tools'"
    exit 1
  fi
}

# Installs the standard library of a target, if it is missing.
use_rust() { # RUST_TARGET
  if has_standard_library "$1"; then return; fi
  say "installing Rust's standard library for $1"
  if ! rustup target add "$1" >&2 || ! has_standard_library "$1"; then
    say "failed to install it: use a Rust that rustup has installed, and run 'rustup target add $1'"
    exit 1
  fi
}

has_standard_library() { # RUST_TARGET
  compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*.rlib" >/dev/null
}
