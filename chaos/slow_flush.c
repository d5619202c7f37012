/* Simulates a slow disk when preloaded. Each fsync and fdatasync takes longer by the number of milliseconds in the file
 * that SLOW_FLUSH_FILE names. The file is read for every flush, so a running process can be slowed down and healed. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void delay(void) {
    const char *path = getenv("SLOW_FLUSH_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    long millis = 0;
    if (!file) return;
    if (fscanf(file, "%ld", &millis) != 1) millis = 0;
    fclose(file);

    struct timespec left = {.tv_sec = millis / 1000, .tv_nsec = millis % 1000 * 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
}

int fsync(int fd) {
    delay();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay();
    return syscall(SYS_fdatasync, fd);
}
