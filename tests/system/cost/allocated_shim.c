/* Preloaded into a broker: writes the bytes that glibc's allocator has given out to the file named by ALLOCATED_FILE, once a
 * second. The resident heap also has freed memory, which would hide a small leak. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

static void *report(void *path) {
    int file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    for (;;) {
        struct mallinfo2 heap = mallinfo2();
        size_t bytes = heap.uordblks + heap.hblkhd;
        if (pwrite(file, &bytes, sizeof bytes, 0) < 0) abort();
        sleep(1);
    }
}

__attribute__((constructor)) static void begin(void) {
    char *path = getenv("ALLOCATED_FILE");
    if (!path) return;
    /* The thread must take none of the broker's signals. */
    sigset_t all, before;
    pthread_t thread;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    if (pthread_create(&thread, NULL, report, path)) abort();
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}
