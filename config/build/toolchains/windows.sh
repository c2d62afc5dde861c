# shellcheck shell=bash
# The C compiler and linker for the Windows client: Debian's MinGW-w64. config/build/cross.sh sources this file.
#
# The variant with Win32 threads is used, because programs of the POSIX variant may need libwinpthread-1.dll.

use_toolchain() { # RUST_TARGET
  local suffix=${1//-/_}
  local prefix=x86_64-w64-mingw32
  command -v "$prefix-gcc-win32" >/dev/null || install gcc-mingw-w64-x86-64-win32

  export "CC_$suffix=$prefix-gcc-win32"
  export "AR_$suffix=$prefix-ar"
  export "CARGO_TARGET_${suffix^^}_LINKER=$prefix-gcc-win32"
}
