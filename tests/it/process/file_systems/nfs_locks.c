/* Preloaded into a member, this applies the rule of NFS 4 for flock: the file must be open for writing to get an exclusive
 * lock, and for reading to get a shared one. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>

int flock(int descriptor, int operation) {
    int access = fcntl(descriptor, F_GETFL) & O_ACCMODE;
    if (((operation & LOCK_EX) && access == O_RDONLY) || ((operation & LOCK_SH) && access == O_WRONLY)) {
        errno = EBADF;
        return -1;
    }

    int (*real_flock)(int, int) = dlsym(RTLD_NEXT, "flock");
    return real_flock(descriptor, operation);
}
