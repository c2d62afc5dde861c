#!/usr/bin/env bash
# Builds RocksDB as a static library, once for each version, for every profile and target folder. The sources of the crate
# `librocksdb-sys` are joined into a few large files, which compile in a third of the time of its 343 single ones.
#   rocksdb.sh folder [TOOLS]   prints where the library of the locked version belongs (ROCKSDB_LIB_DIR)
#   rocksdb.sh build [TOOLS]    builds it there, unless it is there
# TOOLS selects the toolchain of a portable program: the path of its compiler without the final `-g++`.
# A plain `cargo build` does not need it: the crate then builds the library itself.
set -euo pipefail

HERE=$(cd "$(dirname "$0")" && pwd)
LOCK=$HERE/../../Cargo.lock
PARTS=8
TOOLS=${2:-}

say() { printf 'rocksdb: %s\n' "$*" >&2; }

VERSION=$(awk '$0 == "name = \"librocksdb-sys\"" { getline; gsub(/"/, "", $3); print $3 }' "$LOCK")
[ -n "$VERSION" ] || { say "Cargo.lock names no librocksdb-sys"; exit 1; }
# The flags of the crate's own build script, for Linux, without compression libraries.
FLAGS=(
  -std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
  -DNDEBUG -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
  -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
)
if [ -n "$TOOLS" ]; then
  CXX=$TOOLS-g++
  TARGET=$("$CXX" -dumpmachine)
  NAME=$VERSION-$TARGET-$("$CXX" -dumpfullversion)
else
  CXX=${CXX:-g++}
  TARGET=$(uname -m)
  NAME=$VERSION
fi
CRC32C=$HERE/rocksdb_crc32c.cc
if [[ $TARGET == aarch64* ]]; then
  FLAGS+=(-march=armv8-a)
  CRC32C=$HERE/rocksdb_crc32c_arm64.cc
fi
# Other flags or another checksum routine make another library.
FOLDER=${BARQUE_ROCKSDB:-$HOME/.cache/barque/rocksdb}/$NAME-$(cat - "$CRC32C" <<<"${FLAGS[*]}" | cksum | cut -d' ' -f1)

# Where Cargo keeps the sources of the locked version; it fetches them when they are not there.
sources() {
  (cd "$HERE/../.." && cargo metadata --locked --format-version 1) |
    grep -o '"manifest_path":"[^"]*/librocksdb-sys-[^"]*/Cargo.toml"' | head -n 1 | sed 's/^"manifest_path":"//; s/\/Cargo.toml"$//'
}

# One object file of one part. Two sources of a part may define the same name, with a compiler or version that nobody tried:
# then the part is compiled file by file.
compile() { # SOURCES DRAFT PART
  local sources=$1 draft=$2 part=$3 file
  local command=("$CXX" "${FLAGS[@]}" -I"$sources" -I"$sources/rocksdb" -I"$sources/rocksdb/include" -c)
  if "${command[@]}" "$draft/$part.cc" -o "$draft/$part.o" 2>"$draft/$part.log"; then
    say "part $part of $PARTS is built"
    return
  fi
  say "part $part does not compile as one file ($(grep -m 1 error "$draft/$part.log" || echo 'no reason given')); building its files one by one"
  rm -f "$draft/$part.o"
  while read -r file; do
    "${command[@]}" "$file" -o "$draft/$part-$(basename "$file" .cc)-$(cksum <<<"$file" | cut -d' ' -f1).o"
  done < <(sed 's/^#include "//; s/"$//' "$draft/$part.cc")
}

build() {
  [ -e "$FOLDER/librocksdb.a" ] && return
  # Who names a library of their own needs none of ours.
  [ "${ROCKSDB_LIB_DIR:-$FOLDER}" = "$FOLDER" ] || return 0
  local sources draft separate='build_version|crc32c'
  sources=$(sources)
  [ -d "$sources/rocksdb" ] || { say "the sources of librocksdb-sys $VERSION were not found"; exit 1; }
  mkdir -p "$(dirname "$FOLDER")"
  draft=$(mktemp -d "$FOLDER.XXXXXX")
  # shellcheck disable=SC2064 # the folder of now
  trap "rm -rf '$draft'" EXIT
  say "building RocksDB $VERSION in $PARTS parts, once for this version: about ten minutes on two cores"
  # RocksDB's log messages name their source files.
  [ -z "$TOOLS" ] || FLAGS+=("-ffile-prefix-map=$sources=/librocksdb-sys" "-ffile-prefix-map=${TOOLS%/bin/*}=/toolchain")
  if [[ $TARGET == aarch64* ]]; then
    # Alone: the linker could take an inline function or a template from any file that is compiled for these extensions.
    separate+='|crc32c_arm64'
    "$CXX" "${FLAGS[@]}" -march=armv8-a+crc+crypto -I"$sources/rocksdb" -c "$sources/rocksdb/util/crc32c_arm64.cc" -o "$draft/crc.o"
  fi
  # Neighbours in the list belong together; each part gets about as many bytes as the others.
  grep -vxE "util/($separate).cc" "$sources/rocksdb_lib_sources.txt" | (cd "$sources/rocksdb" && xargs stat -c '%s %n') |
    awk -v parts="$PARTS" -v draft="$draft" -v root="$sources/rocksdb/" '
      { size[NR] = $1; name[NR] = $2; total += $1 }
      END { for (i = 1; i <= NR; i++) {
        part = 1 + int(parts * seen / total); seen += size[i]
        printf "#include \"%s%s\"\n", root, name[i] > (draft "/" part ".cc")
      } }'
  printf '#include "%s"\n' "$sources/build_version.cc" "$CRC32C" >>"$draft/$PARTS.cc"
  export -f compile say
  export CXX PARTS
  seq "$PARTS" | FLAGS_TEXT="${FLAGS[*]}" xargs -P "$(nproc)" -I PART bash -c \
    'set -euo pipefail; read -ra FLAGS <<<"$FLAGS_TEXT"; compile "$0" "$1" PART' "$sources" "$draft"
  if [[ $TARGET == aarch64* ]]; then
    # Linked first: objdump takes minutes for objects with a section for each function.
    "$CXX" -shared -o "$draft/all.so" "$draft"/*.o
    "$HERE/check_armv8.sh" "${TOOLS:+$TOOLS-}objdump" "$draft/all.so"
    rm "$draft/all.so"
  fi
  "${TOOLS:+$TOOLS-}ar" crs "$draft/librocksdb.a" "$draft"/*.o
  # The crate links `stdc++` by name, and the linker searches this folder first: so the program needs no libstdc++.so.
  [ -z "$TOOLS" ] || cp "$("$CXX" -print-file-name=libstdc++.a)" "$draft"
  rm -f "$draft"/*.o "$draft"/*.cc "$draft"/*.log
  chmod 755 "$draft"
  # Who built it at the same time was as good.
  mv -T "$draft" "$FOLDER" 2>/dev/null || [ -e "$FOLDER/librocksdb.a" ]
}

case "${1:-}" in
  folder) printf '%s\n' "$FOLDER" ;;
  build) build ;;
  *) say "usage: rocksdb.sh folder|build [TOOLS]"; exit 2 ;;
esac
