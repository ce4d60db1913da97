// Preloaded by `powercut.sh --lying`: each sync of a member's Raft log reports success, and does nothing.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int is_log(int fd) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0) return 0;
    path[length] = 0;
    return strstr(path, "/data/log/") != NULL;
}

static int sync_unless_log(const char *name, int fd) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, name);
    return is_log(fd) ? 0 : real(fd);
}

int fsync(int fd) { return sync_unless_log("fsync", fd); }
int fdatasync(int fd) { return sync_unless_log("fdatasync", fd); }
