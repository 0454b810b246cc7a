/* Preloaded into a broker: while the file named by FLUSH_SLOW exists, every flush takes longer, by the milliseconds
 * in that file or else by 300; while the file named by FLUSH_FAILS exists, every flush fails with EIO. A flush hangs
 * while the file named by FLUSH_HANGS has a line with the flushed path, or with a directory above it.
 * The file named by READ_HANGS does the same for `pread`. While the file named by SYNCFS_HANGS exists, `syncfs` hangs,
 * and writes a line into that file. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int hangs(const char *variable, int fd) {
    const char *list = getenv(variable);
    FILE *file = list ? fopen(list, "re") : NULL;
    if (!file) return 0;
    char link[32], path[PATH_MAX] = "", line[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    int is_known = readlink(link, path, sizeof path - 1) > 0;
    int is_listed = 0;
    while (is_known && !is_listed && fgets(line, sizeof line, file)) {
        size_t length = strcspn(line, "\n");
        is_listed = strncmp(path, line, length) == 0 && (path[length] == '/' || path[length] == 0);
    }
    fclose(file);
    return is_listed;
}

static int interfere(int fd) {
    while (hangs("FLUSH_HANGS", fd)) usleep(20000);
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
        if (interfere(fd) != 0) return -1;                      \
        return real(fd);                                        \
    }

INTERPOSE(fsync)
INTERPOSE(fdatasync)

int syncfs(int fd) {
    static int (*real)(int);
    if (!real) real = (int (*)(int))dlsym(RTLD_NEXT, "syncfs");
    const char *signal = getenv("SYNCFS_HANGS");
    FILE *file = signal ? fopen(signal, "r+e") : NULL;
    if (file) {
        fputs("hangs\n", file);
        fclose(file);
        while (access(signal, F_OK) == 0) usleep(20000);
    }
    if (interfere(fd) != 0) return -1;
    return real(fd);
}

ssize_t pread64(int fd, void *buffer, size_t count, off64_t position) {
    static ssize_t (*real)(int, void *, size_t, off64_t);
    if (!real) real = (ssize_t (*)(int, void *, size_t, off64_t))dlsym(RTLD_NEXT, "pread64");
    while (hangs("READ_HANGS", fd)) usleep(20000);
    return real(fd, buffer, count, position);
}
