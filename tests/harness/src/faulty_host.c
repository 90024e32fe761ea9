// A library for LD_PRELOAD that breaks the host of the node NODE while a file exists:
//
//   NODE.full      Writes to regular files, except stdout and stderr, fail.
//   NODE.stalled   They block.
//   NODE.slow      Each sync takes as many milliseconds longer as the file has bytes.
//   NODE.ahead     The wall clock is a day ahead.
//
// With CRASH_AT_WRITE=N, the node is killed in place of its Nth write or sync of a regular file.
//
// Connections of the node nK come from 127.0.1.K, so that a proxy can tell the nodes apart.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define NEXT(name) ((typeof(&name))dlsym(RTLD_NEXT, #name))

// Returns the size of the file for `fault`, or -1.
static long size_of(const char *fault) {
    char path[64];
    struct stat file;
    int previous = errno;
    snprintf(path, sizeof path, "%s.%s", getenv("NODE"), fault);
    long size = stat(path, &file) == 0 ? file.st_size : -1;
    errno = previous;
    return size;
}

static int is_full(int fd, int is_sync) {
    struct stat file;
    if (fd <= STDERR_FILENO || fstat(fd, &file) != 0 || !S_ISREG(file.st_mode))
        return 0;
    static _Atomic long writes;
    const char *crash_at = getenv("CRASH_AT_WRITE");
    if (crash_at && ++writes >= atol(crash_at))
        raise(SIGKILL);
    while (size_of("stalled") >= 0)
        usleep(50000);
    long delay = is_sync ? size_of("slow") : 0;
    if (delay > 0)
        usleep(delay * 1000);
    return size_of("full") >= 0;
}

#define WRAP(type, name, is_sync, parameters, ...) \
    type name parameters {                         \
        if (is_full(fd, is_sync)) {                \
            errno = ENOSPC;                        \
            return -1;                             \
        }                                          \
        return NEXT(name)(__VA_ARGS__);            \
    }

WRAP(ssize_t, write, 0, (int fd, const void *data, size_t len), fd, data, len)
WRAP(ssize_t, writev, 0, (int fd, const struct iovec *parts, int len), fd, parts, len)
WRAP(ssize_t, pwrite64, 0, (int fd, const void *data, size_t len, off64_t at), fd, data, len, at)
WRAP(int, fsync, 1, (int fd), fd)
WRAP(int, fdatasync, 1, (int fd), fd)

int clock_gettime(clockid_t clock, struct timespec *time) {
    // The monotonic clock is read too often to look the function up each time.
    static typeof(&clock_gettime) next;
    if (!next)
        next = NEXT(clock_gettime);
    int result = next(clock, time);
    if (clock == CLOCK_REALTIME && size_of("ahead") >= 0)
        time->tv_sec += 86400;
    return result;
}

int connect(int fd, __CONST_SOCKADDR_ARG to, socklen_t len) {
    struct sockaddr_in from = {AF_INET, 0, {htonl(0x7f000100 + atoi(getenv("NODE") + 1))}};
    if (to.__sockaddr__->sa_family == AF_INET)
        bind(fd, (struct sockaddr *)&from, sizeof from);
    return NEXT(connect)(fd, to, len);
}
