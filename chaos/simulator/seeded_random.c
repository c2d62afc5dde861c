/* Preloaded into the process of a run. It seeds hash maps, tokio's select! and base::random. */
#include <stdint.h>
#include <stdlib.h>
#include <sys/types.h>

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    static uint64_t state;
    const char *seed = getenv("SIMULATOR_SCHEDULE");
    if (!state) state = 2 * (seed ? strtoull(seed, NULL, 10) : 0) + 1;
    for (size_t i = 0; i < length; i++) {
        state = state * 6364136223846793005u + 1442695040888963407u;
        ((unsigned char *)buffer)[i] = state >> 56;
    }
    return length;
}
