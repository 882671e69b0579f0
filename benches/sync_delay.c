// Simulates a slower disk: a thread sleeps for DELAY_NS nanoseconds after each of its syncs.
//
// `cargo xtask bench compare --sync-delay` compiles this file, and loads it into all stores with LD_PRELOAD.

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int file) {
    int result = syscall(call, file);
    int error = errno;
    struct timespec left = {DELAY_NS / 1000000000, DELAY_NS % 1000000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    errno = error;
    return result;
}

int fsync(int file) {
    return delayed(SYS_fsync, file);
}

int fdatasync(int file) {
    return delayed(SYS_fdatasync, file);
}
