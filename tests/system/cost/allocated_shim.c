/* Preloaded into a broker: counts the bytes that are allocated and not freed, in the file named by ALLOCATED_FILE. The number has
 * eight bytes in the machine's order. The resident heap and mallinfo(3) also have freed memory, which would hide a small leak. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

void *real_malloc(size_t bytes) __asm__("__libc_malloc");
void *real_calloc(size_t count, size_t bytes) __asm__("__libc_calloc");
void *real_realloc(void *block, size_t bytes) __asm__("__libc_realloc");
void *real_memalign(size_t alignment, size_t bytes) __asm__("__libc_memalign");
void real_free(void *block) __asm__("__libc_free");

static _Atomic int64_t before_begin;
static _Atomic int64_t *allocated = &before_begin;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("ALLOCATED_FILE");
    int file = path ? open(path, O_RDWR | O_CREAT, 0600) : -1;
    if (file < 0 || ftruncate(file, sizeof *allocated)) abort();
    void *mapped = mmap(NULL, sizeof *allocated, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    allocated = mapped;
    *allocated = before_begin;
}

static void *counted(void *block) {
    *allocated += (int64_t)malloc_usable_size(block);
    return block;
}

void *malloc(size_t bytes) { return counted(real_malloc(bytes)); }

void *calloc(size_t count, size_t bytes) { return counted(real_calloc(count, bytes)); }

void *aligned_alloc(size_t alignment, size_t bytes) { return counted(real_memalign(alignment, bytes)); }

int posix_memalign(void **block, size_t alignment, size_t bytes) {
    *block = aligned_alloc(alignment, bytes);
    return *block ? 0 : ENOMEM;
}

void *realloc(void *block, size_t bytes) {
    *allocated -= (int64_t)malloc_usable_size(block);
    return counted(real_realloc(block, bytes));
}

void free(void *block) {
    *allocated -= (int64_t)malloc_usable_size(block);
    real_free(block);
}
