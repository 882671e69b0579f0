// mimalloc, without a huge page for the table at the start of an arena.
//
// That table takes 2 MiB for each GiB, and a small process uses a few KiB of it. Rust allocates before `main`, so the
// program cannot switch huge pages off in time.

#if defined(__linux__)
#define _DEFAULT_SOURCE
#include <stddef.h>
#include <sys/mman.h>

#define ARENA_BYTES ((size_t)1 << 30)
#define TABLE_BYTES ((size_t)2 << 20)

static int advise(void *start, size_t size, int advice) {
    int result = madvise(start, size, advice);
    if (advice == MADV_HUGEPAGE && size >= ARENA_BYTES) {
        // A failure costs only memory.
        (void)madvise(start, TABLE_BYTES, MADV_NOHUGEPAGE);
    }
    return result;
}

#define madvise advise
#endif

#include "static.c"
