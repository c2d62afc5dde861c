#!/usr/bin/env bash
# Fails if arm64 code uses an optional extension of ARMv8.0, or a later one, outside the functions that are known to be
# guarded by a check at run time. A Raspberry Pi 4 would die of such an instruction, but QEMU's processors all have the extensions.
#   check_armv8.sh OBJDUMP FILE    FILE is a linked program or library with symbols
set -euo pipefail

EXTENSIONS=(
  'aes[a-z]+' 'pmull2?' 'sha(1|256|512)[a-z0-9]+' 'sm[34][a-z0-9]+' eor3 bcax xar rax1 'crc32c?[bhwx]'
  # Atomics (LSE and RCpc)
  'casp?a?l?[bh]?' 'swpa?l?[bh]?' '(ld|st)(add|clr|eor|set|[su]max|[su]min)a?l?[bh]?' 'ldapu?r[a-z]*' 'stlur[bh]?'
  # Vectors
  '[su]dot' 'sqrdml[as]h' ptrue 'whilel[a-z]'
)
GUARDED=(
  # RocksDB: see rocksdb_crc32c_arm64.cc.
  '^crc32c_arm64\('
  # The compilers' atomic operations, which read __aarch64_have_lse_atomics.
  '^__aarch64_(cas|swp|ldadd|ldclr|ldeor|ldset)[0-9]+_'
  # ring, and crates that choose a module by the processor's features. mimalloc and Zstandard have no such code.
  '^ring_core_[0-9_]+(aes_hw_|aes_gcm_(enc|dec)_kernel|gcm_[a-z]+_clmul|sha(256|512)_block_data_order_hw)'
  '^(crc32c::hw_aarch64|crc32fast::specialized::aarch64|zlib_rs::crc32::acle|sha2::sha(256|512)::aarch64_sha[23])::'
  # Rust's intrinsics, where those modules do not inline them.
  '^core::core_arch::'
)

alternatives() {
  local IFS='|'
  printf '%s' "$*"
}

found=$("$1" --disassemble --demangle --no-show-raw-insn --no-addresses "$2" |
  EXTENSION="^($(alternatives "${EXTENSIONS[@]}"))\$" GUARDED=$(alternatives "${GUARDED[@]}") awk '
    BEGIN { extension = ENVIRON["EXTENSION"]; guarded = ENVIRON["GUARDED"] }
    /^<.*>:$/ { name = substr($0, 2, length($0) - 3); next }
    # PMULL of single bytes is part of ARMv8.0.
    /^\t/ && $1 ~ extension && !($1 ~ /^pmull/ && $2 ~ /\.8h/) && name !~ guarded && !seen[name]++ { print "  " $1 " in " name }
    END { if (name == "") print "  (no function was disassembled)" }')

if [ -n "$found" ]; then
  printf '%s\n' "$2 may use instructions that a Raspberry Pi 4 lacks:" "$found" \
    "If a function runs only after a check of the processor, add it to GUARDED in $0." >&2
  exit 1
fi
