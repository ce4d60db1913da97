// A library for LD_PRELOAD that makes a fast machine behave like a busy one. It delays a few syncs and wake-ups by a
// random time of up to JITTER_MS milliseconds, which exposes races in tests and in the product.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <unistd.h>

// A member wakes up far more often than it syncs.
enum { SYNCS_PER_DELAY = 10, WAKE_UPS_PER_DELAY = 200 };

static long delay_max_us;
static int (*real_fsync)(int);
static int (*real_fdatasync)(int);
static int (*real_epoll_wait)(int, struct epoll_event *, int, int);

__attribute__((constructor)) static void set_up(void) {
    const char *milliseconds = getenv("JITTER_MS");
    delay_max_us = milliseconds ? 1000 * atol(milliseconds) : 0;

    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    real_epoll_wait = dlsym(RTLD_NEXT, "epoll_wait");
}

// Returns `result`, late in one of `calls` cases.
static int delayed(int result, unsigned calls) {
    int error = errno;

    unsigned dice[2];
    int has_dice = getrandom(dice, sizeof dice, 0) == sizeof dice;
    if (delay_max_us > 0 && has_dice && dice[0] % calls == 0) usleep(dice[1] % delay_max_us);

    errno = error;
    return result;
}

int fsync(int file) { return delayed(real_fsync(file), SYNCS_PER_DELAY); }

int fdatasync(int file) { return delayed(real_fdatasync(file), SYNCS_PER_DELAY); }

int epoll_wait(int poller, struct epoll_event *events, int events_max, int timeout_ms) {
    return delayed(real_epoll_wait(poller, events, events_max, timeout_ms), WAKE_UPS_PER_DELAY);
}
