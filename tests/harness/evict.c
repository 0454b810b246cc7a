// Asks the kernel to evict a file from the page cache, and prints how many pages stay cached.

#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

int main(int argc, char **argv) {
    struct stat status;
    int file = argc == 2 ? open(argv[1], O_RDONLY) : -1;
    if (file < 0 || fstat(file, &status) || fsync(file) || posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED)) {
        perror("evict");
        return 1;
    }
    char *map = mmap(NULL, status.st_size, PROT_READ, MAP_SHARED, file, 0);
    long cached = 0;
    for (off_t position = 0; position < status.st_size; position += getpagesize()) {
        unsigned char resident;
        if (map == MAP_FAILED || mincore(map + position, 1, &resident)) {
            perror("mincore");
            return 1;
        }
        cached += resident & 1;
    }
    printf("%ld\n", cached);
    return 0;
}
