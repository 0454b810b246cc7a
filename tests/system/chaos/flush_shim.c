/* Preloaded into a broker: while the file named by FLUSH_SLOW exists, every flush takes longer, by the milliseconds
 * in that file or else by 300; while the file named by FLUSH_FAILS exists, every flush fails with EIO. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int interfere(void) {
    const char *slow = getenv("FLUSH_SLOW");
    const char *fails = getenv("FLUSH_FAILS");
    FILE *file = slow ? fopen(slow, "re") : NULL;
    if (file) {
        unsigned ms;
        if (fscanf(file, "%u", &ms) != 1) ms = 300;
        fclose(file);
        usleep(ms * 1000);
    }
    if (fails && access(fails, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    return 0;
}

#define INTERPOSE(name)                                         \
    int name(int fd) {                                          \
        static int (*real)(int);                                \
        if (!real) real = (int (*)(int))dlsym(RTLD_NEXT, #name); \
        if (interfere() != 0) return -1;                        \
        return real(fd);                                        \
    }

INTERPOSE(fsync)
INTERPOSE(fdatasync)
INTERPOSE(syncfs)
