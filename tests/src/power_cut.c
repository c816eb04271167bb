// Preloaded into a host, this cuts its power: it leaves noise in some of the sectors that were written since their file's
// last sync, and kills the process.
//
// The cut comes at a sync, once the file that POWER_CUT names exists. That file has two lines: a seed, and the beginning
// of the paths whose sync it waits for. Only files below POWER_CUT_DATA get noise, and each is reported on stderr.
// Names and lengths of files stay as they are; the storage crate's in-memory disk loses those too.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { SECTOR = 4096, WRITES_MOST = 1 << 14 };

// Bytes that are not durable yet. The descriptor is our own, since the host may close or rename the file.
static struct unsynced {
    ino_t inode;
    int fd;
    off_t from, to;
    unsigned long number;
} writes[WRITES_MOST];
static int count;
static unsigned long last_number;
// Held during each write to a file and after each sync, so that none of them completes once the cut has begun.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static int is_below(int fd, const char *prefix, char path[PATH_MAX]) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    memset(path, 0, PATH_MAX);
    return prefix && readlink(link, path, PATH_MAX - 1) > 0 && strncmp(path, prefix, strlen(prefix)) == 0;
}

// `offset` is negative for a write at the file's position.
static ssize_t tracked(long call, int fd, const void *data, size_t length, off_t offset) {
    struct stat file;
    char path[PATH_MAX], link[32];
    if (fstat(fd, &file) != 0 || !S_ISREG(file.st_mode) || !is_below(fd, getenv("POWER_CUT_DATA"), path)) {
        return syscall(call, fd, data, length, offset);
    }
    pthread_mutex_lock(&lock);
    ssize_t written = syscall(call, fd, data, length, offset);
    if (written > 0) {
        off_t from = offset < 0 ? lseek(fd, 0, SEEK_CUR) - written : offset;
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        int own = open(link, O_WRONLY | O_CLOEXEC);
        if (own < 0 || count == WRITES_MOST) abort();
        writes[count++] = (struct unsynced){file.st_ino, own, from, from + written, ++last_number};
    }
    pthread_mutex_unlock(&lock);
    return written;
}

ssize_t write(int fd, const void *data, size_t length) { return tracked(SYS_write, fd, data, length, -1); }

ssize_t writev(int fd, const struct iovec *parts, int length) { return tracked(SYS_writev, fd, parts, length, -1); }

ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset) {
    return tracked(SYS_pwrite64, fd, data, length, offset);
}

static void garble(const struct unsynced *bytes) {
    struct stat file;
    char noise[SECTOR], path[PATH_MAX];
    if (fstat(bytes->fd, &file) != 0 || !is_below(bytes->fd, "", path)) return;
    for (off_t at = bytes->from / SECTOR * SECTOR; at < bytes->to && at < file.st_size; at += SECTOR) {
        if (random() % 2) continue;
        for (int i = 0; i < SECTOR; i++) noise[i] = (char)random();
        syscall(SYS_pwrite64, bytes->fd, noise, file.st_size - at < SECTOR ? file.st_size - at : SECTOR, at);
        dprintf(STDERR_FILENO, "power cut: noise in %s at %ld\n", path, (long)at);
    }
}

static void cut_if_due(int fd) {
    FILE *order = fopen(getenv("POWER_CUT"), "re");
    if (!order) return;
    unsigned seed;
    char prefix[1024], path[PATH_MAX];
    int is_due = fscanf(order, "%u %1023[^\n]", &seed, prefix) == 2 && is_below(fd, prefix, path);
    fclose(order);
    if (!is_due) return;
    dprintf(STDERR_FILENO, "power cut: begins\n");
    srandom(seed);
    for (int i = 0; i < count; i++) garble(&writes[i]);
    raise(SIGKILL);
}

static int synced(long call, int fd) {
    struct stat file;
    pthread_mutex_lock(&lock);
    cut_if_due(fd);
    unsigned long covered = last_number;
    pthread_mutex_unlock(&lock);
    if (syscall(call, fd) != 0 || fstat(fd, &file) != 0) return -1;
    pthread_mutex_lock(&lock);
    for (int i = count - 1; i >= 0; i--) {
        if (writes[i].inode != file.st_ino || writes[i].number > covered) continue;
        close(writes[i].fd);
        writes[i] = writes[--count];
    }
    pthread_mutex_unlock(&lock);
    return 0;
}

int fsync(int fd) { return synced(SYS_fsync, fd); }

int fdatasync(int fd) { return synced(SYS_fdatasync, fd); }
