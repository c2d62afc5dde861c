#!/usr/bin/env bash
# Fails unless a Linux program can start on every supported system. Reads programs of any architecture, and runs none.
#   check_portable.sh PROGRAM
set -euo pipefail
export LC_ALL=C

PROGRAM=$1
# shellcheck source=config/build/toolchains/linux.sh
. "$(dirname "$0")/../build/toolchains/linux.sh"

LIBRARIES='^(lib(c|m)\.so\.6|libdl\.so\.2|libpthread\.so\.0|lib(rt|util|gcc_s)\.so\.1|ld-linux-(x86-64\.so\.2|aarch64\.so\.1))$'
# The newest symbol versions of RHEL 8.
declare -A NEWEST=([GLIBC]=$GLIBC_VERSION [GCC]=7.0.0)
ARM64_PAGE_BYTES_MAX=65536

HEADERS=$(readelf --wide --file-header --program-headers --dynamic "$PROGRAM")
VERSIONS=$(readelf --wide --version-info "$PROGRAM" | sed -n 's/.* Name: \([^ ]*\) *Flags: .* Version: .*/\1/p' | sort -u)
status=0

refuse() {
  printf '%s is not portable: %s\n' "$PROGRAM" "$*" >&2
  status=1
}

is_available() { # SYMBOL_VERSION
  local newest=${NEWEST[${1%%_*}]:-}
  local number=${1#*_}
  [ -n "$newest" ] && [[ $number =~ ^[0-9.]+$ ]] && printf '%s\n' "$number" "$newest" | sort --version-sort --check=quiet
}

for library in $(sed -n 's/.*(NEEDED).*\[\(.*\)\]$/\1/p' <<<"$HEADERS"); do
  [[ $library =~ $LIBRARIES ]] || refuse "it needs $library, but only glibc and libgcc_s may be linked dynamically"
done

missing=
for version in $VERSIONS; do
  is_available "$version" || missing+=" $version"
done
[ -z "$missing" ] || refuse "it needs symbol versions that glibc $GLIBC_VERSION and its libgcc_s lack:$missing"

search_path=$(sed -nE 's/.*\((RPATH|RUNPATH)\).*(\[.*\])$/\2/p' <<<"$HEADERS")
[ -z "$search_path" ] || refuse "it has the RPATH $search_path"

if grep -q 'Machine: *AArch64' <<<"$HEADERS"; then
  for alignment in $(awk '$1 == "LOAD" { print $NF }' <<<"$HEADERS" | sort -u); do
    ((alignment >= ARM64_PAGE_BYTES_MAX)) || refuse "a segment is aligned to $((alignment)) bytes, but arm64 has pages of up to 64 KiB"
  done
fi

[ "$status" -eq 0 ] || echo "Build the program with config/build/cross.sh, as 'make package' does." >&2
exit "$status"
