// Replaces RocksDB's util/crc32c.cc in the library that rocksdb.sh builds for arm64. RocksDB uses the CRC and PMULL instructions
// only if all of it is compiled for them, but a Raspberry Pi 4 lacks the cryptography extension. So rocksdb.sh compiles only
// util/crc32c_arm64.cc for them, and these declarations make RocksDB call that file after its check at run time.
#include <cstddef>
#include <cstdint>

#define HAVE_ARM64_CRC
uint32_t crc32c_arm64(uint32_t crc, unsigned char const* data, size_t len);
uint32_t crc32c_runtime_check(void);
bool crc32c_pmull_runtime_check(void);

#include "util/crc32c.cc"
