// Preloaded into a host, this delays its syncs, or its reads or writes if SLOW_DISK_CALLS is `read` or `write`.
// The file that SLOW_DISK names has two lines: the milliseconds that a call takes, and the beginning of the paths to
// which that applies. A call that is waiting follows changes of the file.
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 20 };

static long delay_of(const char *path) {
    const char *name = getenv("SLOW_DISK");
    FILE *settings = name ? fopen(name, "re") : NULL;
    if (!settings) return 0;
    long ms = 0;
    char prefix[1024];
    int applies = fscanf(settings, "%ld %1023[^\n]", &ms, prefix) == 2 && strncmp(path, prefix, strlen(prefix)) == 0;
    fclose(settings);
    return applies ? ms : 0;
}

static void delay(const char *calls, int fd) {
    const char *slow = getenv("SLOW_DISK_CALLS");
    if (strcmp(calls, slow ? slow : "sync") != 0) return;
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0) {
        for (long waited = 0; waited < delay_of(path); waited += STEP_MS) usleep(STEP_MS * 1000);
    }
}

int fsync(int fd) {
    delay("sync", fd);
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay("sync", fd);
    return (int)syscall(SYS_fdatasync, fd);
}

ssize_t pread64(int fd, void *bytes, size_t len, off_t offset) {
    delay("read", fd);
    return syscall(SYS_pread64, fd, bytes, len, offset);
}

ssize_t pwrite64(int fd, const void *bytes, size_t len, off_t offset) {
    delay("write", fd);
    return syscall(SYS_pwrite64, fd, bytes, len, offset);
}

ssize_t write(int fd, const void *bytes, size_t len) {
    delay("write", fd);
    return syscall(SYS_write, fd, bytes, len);
}
