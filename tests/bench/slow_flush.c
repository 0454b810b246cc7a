/* Preloaded into a broker, adds the latency of a network disk to each flush. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

enum { DELAY_MICROSECONDS = 1000 };

static int delayed(long call, int descriptor) {
    usleep(DELAY_MICROSECONDS);
    return (int)syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
