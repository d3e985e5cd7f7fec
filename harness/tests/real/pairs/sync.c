/* A preloaded library that skips each sync of a WAL file, and says so in the file $HARM.
 * If $SYNC_LATE is set, it makes up for the sync just before the next write to that file. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int unsynced_fd = -1;

static bool is_wal(int fd) {
    char link[32];
    char path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && fnmatch("*/wal/*.wal", path, 0) == 0;
}

int fdatasync(int fd) {
    if (!is_wal(fd)) {
        return syscall(SYS_fdatasync, fd);
    }
    int harm = open(getenv("HARM"), O_CREAT | O_WRONLY, 0644);
    dprintf(harm, "a sync of the WAL is skipped\n");
    close(harm);
    unsynced_fd = fd;
    return 0;
}

static void sync_late(int fd) {
    if (fd == unsynced_fd && getenv("SYNC_LATE")) {
        unsynced_fd = -1;
        syscall(SYS_fdatasync, fd);
    }
}

ssize_t write(int fd, const void *data, size_t size) {
    sync_late(fd);
    return syscall(SYS_write, fd, data, size);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    sync_late(fd);
    return syscall(SYS_pwrite64, fd, data, size, offset);
}
