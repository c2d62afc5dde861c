// Replaces RocksDB's util/crc32c.cc in the library that rocksdb.sh builds. On x86-64, RocksDB uses the CRC32 instruction only
// if all of it is compiled for SSE 4.2, which the default processor of some hypervisors (kvm64, qemu64) lacks. This file
// chooses at run time instead.
#include "util/crc32c.h"

#ifndef __x86_64__
#include "util/crc32c.cc"
#else
#include <nmmintrin.h>

#include <cstring>

#define Extend ExtendPortable
#include "util/crc32c.cc"
#undef Extend

namespace ROCKSDB_NAMESPACE::crc32c {

__attribute__((target("sse4.2"))) static uint32_t ExtendSse42(uint32_t crc, const char* data, size_t size) {
  uint64_t state = ~crc;
  for (uint64_t word; size >= sizeof word; data += sizeof word, size -= sizeof word) {
    std::memcpy(&word, data, sizeof word);
    state = _mm_crc32_u64(state, word);
  }
  for (; size > 0; ++data, --size) {
    state = _mm_crc32_u8(static_cast<uint32_t>(state), *data);
  }
  return ~static_cast<uint32_t>(state);
}

uint32_t Extend(uint32_t crc, const char* data, size_t size) {
  return __builtin_cpu_supports("sse4.2") ? ExtendSse42(crc, data, size) : ExtendPortable(crc, data, size);
}

}  // namespace ROCKSDB_NAMESPACE::crc32c
#endif
